//! A setting names the members that are too old to obey it.

use meshwork_node::internals::admin::EnforcedSetting;
use meshwork_sync::Terms;

use super::{run, secs, start_all};

#[test]
fn schemas_and_quotas_warn_only_of_an_old_member() {
    for protocol in [Terms::V5, Terms::V6] {
        run(1, 2, move |world| async move {
            world.set_protocol(1, protocol);
            start_all(&world, secs(10)).await;
            let mesh = world.mesh(0).unwrap();
            let members = mesh.status().await.unwrap().members;
            let other = &members.iter().find(|it| !it.me).unwrap().name;

            let set = mesh.set_schema("shop/", r#"{"type":"object"}"#).await;
            let mut warnings = set.unwrap();
            warnings.extend(EnforcedSetting::QUOTAS.warning(&mesh).await);

            assert_eq!(warnings.len(), if protocol == Terms::V5 { 2 } else { 0 });
            for warning in warnings {
                assert!(warning.ends_with(&format!("upgrade {other}")), "{warning}");
            }
        });
    }
}
