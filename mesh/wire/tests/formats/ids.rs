//! The order of ids, on which digests and stores depend.

use keymesh_wire::ids::KeyId;

#[test]
fn ids_are_ordered_like_their_bytes() {
    let with = |place: usize, byte: u8| std::array::from_fn(|at| if at == place { byte } else { 7 });
    let all: Vec<[u8; 32]> = (0..32).flat_map(|place| [0, 7, 128, 255].map(|byte| with(place, byte))).collect();
    for one in &all {
        for other in &all {
            assert_eq!(KeyId::from_bytes(*one).cmp(&KeyId::from_bytes(*other)), one.cmp(other));
        }
    }
}
