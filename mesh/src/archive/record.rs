//! The encoding of structs in the archive.

/// Encodes a struct as the list of its fields. Fields after `without` are not stored and get their defaults. A field in
/// neither list does not compile, so a checkpoint cannot forget one.
///
/// The encoding may change with any version, because a node discards the archive of another version.
macro_rules! record {
    ($type:ty { $($field:ident),* $(,)? } $(without { $($left_out:ident),* $(,)? })?) => {
        impl<C> minicbor::Encode<C> for $type {
            fn encode<W: minicbor::encode::Write>(
                &self,
                encoder: &mut minicbor::Encoder<W>,
                context: &mut C,
            ) -> Result<(), minicbor::encode::Error<W::Error>> {
                encoder.array([$(stringify!($field)),*].len() as u64)?;
                $(encoder.encode_with(&self.$field, context)?;)*
                Ok(())
            }
        }

        impl<'b, C> minicbor::Decode<'b, C> for $type {
            fn decode(decoder: &mut minicbor::Decoder<'b>, context: &mut C) -> Result<Self, minicbor::decode::Error> {
                decoder.array()?;
                Ok(Self {
                    $($field: decoder.decode_with(context)?,)*
                    $($($left_out: Default::default(),)*)?
                })
            }
        }
    };
}

pub(crate) use record;
