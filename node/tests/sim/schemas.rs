//! Schemas that differ between the sides of a split.

use serde_json::{Value, json};

use crate::{Level, at, on, run, secs, start_all};

#[test]
fn replicas_agree_although_their_members_had_different_schemas() {
    run(1, 3, |world| async move {
        start_all(&world, secs(10)).await;
        world.split(&[&[0, 1], &[2]]);
        for (machine, rule, price) in [(0, "minimum", 1), (2, "maximum", -1)] {
            world.sleep(secs(30)).await;
            let schema = json!({"properties": {"price": {rule: 0}}}).to_string();
            world
                .mesh(machine)
                .unwrap()
                .set_schema("v/", &schema)
                .await
                .unwrap();
            let keys = on(&world, machine, "v");
            keys.put(rule, json!({"price": price})).await.unwrap();
            keys.put(rule, json!({"price": -price})).await.unwrap_err();
        }
        world.kill(2);
        world.start(2);
        world.heal();
        world.sleep(secs(90)).await;
        for machine in 0..3 {
            let (mesh, keys) = (
                world.mesh(machine).unwrap(),
                at(Level::Local, &world, machine, "v"),
            );
            for (name, price) in [("minimum", 1), ("maximum", -1)] {
                assert_eq!(
                    keys.get::<Value>(name).await.unwrap().unwrap()["price"],
                    price
                );
            }
            keys.put("new", json!({"price": 1})).await.unwrap_err();
            let page = mesh.misfits(&mesh.schemas()[0], None).await.unwrap();
            assert_eq!((page.checked, page.misfits.len()), (2, 1));
            assert_eq!(page.misfits[0].key.name(), b"minimum");
        }
    });
}
