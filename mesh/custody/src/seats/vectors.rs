//! Seats compute the published exchange of RFC 5903, section 8.1, from shares of the initiator's key.

use data_encoding::HEXUPPER;
use rand_chacha::ChaCha20Rng;
use rand_core::SeedableRng as _;

use super::{ExchangePartial, POINT_BYTES, SeatPlan, combine_exchange};
use crate::secret::SecretScalar;
use crate::suite::{self, P256};

const PRIVATE: &str = "C88F01F510D9AC3F70A292DAA2316DE544E9AAB8AFE84049C62A9C57862D1433";
// The points are compressed: the first byte is 2 for an even y, and 3 for an odd one.
const PUBLIC: &str = "03DAD0B65394221CF9B051E1FECA5787D098DFE637FC90B9EF945D0C3772581180";
const RESPONDER: &str = "03D12DFB5289C8D4F81208B70270398C342296970A0BCCB74C736FC7554494BF63";
const SHARED: &str = "02D6840F6B42F6EDAFD13116E0E12565202FEF8E9ECE7DCE03812464D04B9442DE";

fn bytes(hex: &str) -> Vec<u8> {
    HEXUPPER.decode(hex.as_bytes()).expect("hex")
}

#[test]
fn any_three_seats_compute_the_published_secret() {
    let [public, responder, shared]: [[u8; POINT_BYTES]; 3] =
        [PUBLIC, RESPONDER, SHARED].map(|hex| bytes(hex).try_into().expect("a point"));
    let private = suite::parse_scalar::<P256>(&bytes(PRIVATE)).expect("a scalar");
    let (plan, mut rng) = (SeatPlan::new(3, 5).expect("a plan"), ChaCha20Rng::seed_from_u64(5903));
    for seats in [[1, 2, 3], [1, 3, 5], [2, 4, 5]] {
        let partials = seats.map(|seat| {
            let place = suite::small::<P256>(seat);
            let share = SecretScalar::<P256>::new(private + place * (private.square() + place));
            ExchangePartial::new(seat, &share, &responder, b"request", &mut rng).expect("a partial")
        });
        let offers = partials.each_ref().map(|partial| (partial, &b"request"[..]));
        assert_eq!(combine_exchange(plan, &responder, &offers, &|key| *key == public).expect("a point"), shared);
    }
}
