//! Reads credentials for buckets from files, in the forms in which providers issue them.

use keymesh_wire::rfc3339;
use keymesh_wire::time::WallTime;
use object_store::aws::AwsCredential;

/// Reads an access key from `NAME=value` lines, as in a shell script or in `~/.aws/credentials`.
pub(super) fn access_key(text: &str) -> Result<AwsCredential, &'static str> {
    let value = |name: &str| {
        let mut found = text.lines().filter_map(|line| {
            let (key, value) = line.trim().trim_start_matches("export ").split_once('=')?;
            key.trim().eq_ignore_ascii_case(name).then(|| unquoted(value).to_owned())
        });
        match (found.next(), found.next()) {
            (value, None) => Ok(value.filter(|value| !value.is_empty())),
            (_, Some(_)) => Err("it has several access keys; leave only one"),
        }
    };
    let (key_id, token) = (value("AWS_ACCESS_KEY_ID")?, value("AWS_SESSION_TOKEN")?);
    match key_id.zip(value("AWS_SECRET_ACCESS_KEY")?) {
        // These become headers of requests.
        Some((key_id, _)) if [&key_id].into_iter().chain(&token).any(|text| !is_graphic(text)) => {
            Err("its access key or token has a space or a special character; copy it again")
        }
        Some((key_id, secret_key)) => Ok(AwsCredential { key_id, secret_key, token }),
        None => Err("expected the lines AWS_ACCESS_KEY_ID=… and AWS_SECRET_ACCESS_KEY=…"),
    }
}

/// Reads a shared access signature of Azure, alone or as a part of its URL.
pub(super) fn shared_access_signature(text: &str) -> Result<Vec<(String, String)>, &'static str> {
    let token = unquoted(text).rsplit('?').next().unwrap_or_default();
    let pairs = object_store::azure::split_sas(token).ok().filter(|pairs| pairs.iter().any(|(key, _)| key == "sig"));
    pairs.ok_or("expected a shared access signature, as in sp=c&sv=…&sig=…")
}

/// Returns the end that a shared access signature names for itself or for the key that signed it.
pub(super) fn end_of(signature: &[(String, String)]) -> Option<WallTime> {
    const LONG_FORM: &str = "0000-00-00T00:00:00Z";
    let parse = |text: &str| {
        // Azure also accepts only a date, no seconds, and fractions.
        let start = text.split(['Z', '.', '+']).next()?;
        rfc3339::parse(&format!("{start}{}", LONG_FORM.get(start.len()..)?))
    };
    signature.iter().filter(|(key, _)| key == "se" || key == "ske").filter_map(|(_, end)| parse(end)).min()
}

fn unquoted(text: &str) -> &str {
    text.trim().trim_matches(['"', '\''])
}

fn is_graphic(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_graphic())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn access_keys_are_read_as_people_save_them() {
        for text in [
            "AWS_ACCESS_KEY_ID=id\nAWS_SECRET_ACCESS_KEY=a/b=\n",
            "# backups\r\nexport AWS_ACCESS_KEY_ID=\"id\"\r\nexport AWS_SECRET_ACCESS_KEY='a/b='",
            "[default]\naws_access_key_id = id\naws_secret_access_key = a/b=\n",
        ] {
            let key = access_key(text).expect(text);
            assert_eq!((key.key_id.as_str(), key.secret_key.as_str(), key.token), ("id", "a/b=", None));
        }
        assert!(access_key("AWS_ACCESS_KEY_ID=id").is_err_and(|error| error.contains("expected the lines")));
        let two =
            "[a]\naws_access_key_id=a\naws_secret_access_key=a\n[b]\naws_access_key_id=b\naws_secret_access_key=b";
        assert!(access_key(two).is_err_and(|error| error.contains("several")));
        assert!(access_key("AWS_ACCESS_KEY_ID=i\u{200b}d\nAWS_SECRET_ACCESS_KEY=a").is_err());
    }

    #[test]
    fn the_end_of_a_signature_is_read_in_each_form() {
        let end = |part: &str| end_of(&shared_access_signature(&format!("{part}&sig=a")).expect("valid"));
        for part in
            ["se=2030-01-02", "se=2030-01-02T00%3A00Z", "se=2030-01-02T00:00:00.12Z", "se=2040-01-01&ske=2030-01-02"]
        {
            assert_eq!(end(part), rfc3339::midnight(2030, 1, 2), "{part}");
        }
        assert_eq!([end("si=policy"), end("se=never")], [None, None]);
    }

    #[test]
    fn a_signature_may_be_part_of_its_url() {
        let pairs = Ok(vec![("sp".to_owned(), "c".to_owned()), ("sig".to_owned(), "a=".to_owned())]);
        for text in ["sp=c&sig=a%3D\n", "\"sp=c&sig=a%3D\"", "https://bank.blob.example/safe?sp=c&sig=a%3D"] {
            assert_eq!(shared_access_signature(text), pairs, "{text}");
        }
        assert!(shared_access_signature("an account key==").is_err());
    }
}
