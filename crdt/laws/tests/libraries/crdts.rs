use crdts::*;
use meshwork_laws::{Merging, json, serve};

// JSON has no maps with clocks as keys, so a state is its bytes.
fn load(bytes: &[u8]) -> Orswot<u32, u8> {
    postcard::from_bytes(bytes).unwrap_or(Orswot::new())
}
fn edit(bytes: &[u8], change: impl FnOnce(&mut Orswot<u32, u8>)) -> Vec<u8> {
    let mut set = load(bytes);
    change(&mut set);
    postcard::to_vec(&set).unwrap()
}

fn main() {
    let set = Merging::new(Vec::new(), |a, b| edit(a, |it| it.merge(load(b))));
    #[cfg(feature = "v1")]
    let set = set
        .read(|it| json!(load(it).value()))
        .write("add", |set, pick| {
            Some(*set = edit(set, |it| it.add(pick.int(3), pick.replica())))
        })
        .write("remove", |set, pick| {
            Some(
                *set = edit(set, |it| {
                    it.remove_with_context(pick.int(3), &it.precondition_context())
                }),
            )
        });
    #[cfg(feature = "v2")]
    let set = set
        .read(|it| json!(std::collections::BTreeSet::from_iter(load(it).read().val)))
        .write("add", |set, pick| {
            Some(
                *set = edit(set, |it| {
                    it.apply(it.add(pick.int(3), it.read().derive_add_ctx(pick.replica())))
                }),
            )
        })
        .write("remove", |set, pick| {
            Some(
                *set = edit(set, |it| {
                    it.apply(it.rm(pick.int(3), it.read().derive_rm_ctx()))
                }),
            )
        });
    serve(&set).unwrap()
}
