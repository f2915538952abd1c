use meshwork_laws::{Adapter, Picker, Value, json, serve};
use yrs::{Doc, GetString, Map, ReadTxn, Text, Transact, Update, updates::decoder::Decode};

struct Yrs;
impl Adapter for Yrs {
    type Replica = Doc;
    type Message = Vec<u8>;
    fn open(&self, id: u8, saved: Option<Vec<u8>>) -> Doc {
        let mut doc = Doc::with_client_id(u64::from(id) + 1);
        saved.map(|it| self.receive(&mut doc, it));
        doc
    }
    fn write(&self, doc: &mut Doc, pick: &mut Picker) -> Option<Vec<u8>> {
        let (text, map, txn) = (
            doc.get_or_insert_text("t"),
            doc.get_or_insert_map("m"),
            &mut doc.transact_mut(),
        );
        match (
            pick.operation(&["type", "erase", "set", "unset"]),
            text.len(txn),
        ) {
            ("type", len) => text.insert(
                txn,
                pick.int(len + 1),
                &Some(pick.text()).filter(|it| it.is_ascii() && !it.is_empty())?,
            ),
            ("erase", len) => pick
                .of(0..len)
                .map(|at| text.remove_range(txn, at, 1 + pick.int(len - at)))?,
            ("set", _) => drop(map.insert(txn, pick.of(["a", "b"])?, pick.text())),
            _ => drop(map.remove(txn, pick.of(["a", "b"])?)?),
        }
        Some(txn.encode_update_v1())
    }
    fn receive(&self, doc: &mut Doc, update: Vec<u8>) {
        doc.transact_mut()
            .apply_update(Update::decode_v1(&update).unwrap())
    }
    fn read(&self, doc: &Doc) -> Value {
        let (text, map, txn) = (
            doc.get_or_insert_text("t"),
            doc.get_or_insert_map("m"),
            &doc.transact(),
        );
        json!((
            text.get_string(txn),
            ["a", "b"].map(|it| map.get(txn, it).map(|it| it.to_string(txn)))
        ))
    }
    fn save(&self, doc: &mut Doc, _: &mut Picker) -> Option<Vec<u8>> {
        Some(
            doc.transact()
                .encode_state_as_update_v1(&Default::default()),
        )
    }
    fn sync(&self, doc: &mut Doc, from: &mut Doc, _: &mut Picker) -> Option<()> {
        let update = from
            .transact()
            .encode_diff_v1(&doc.transact().state_vector());
        Some(self.receive(doc, update))
    }
    fn combine(&self, updates: Vec<Vec<u8>>) -> Option<Vec<u8>> {
        Some(yrs::merge_updates_v1(&Vec::from_iter(updates.iter().map(|it| &it[..]))).unwrap())
    }
}
fn main() {
    serve(&Yrs).unwrap()
}
