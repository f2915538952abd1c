//! Messages to all present subscribers of a topic.

use meshwork_sync::{Key, Prefix, PublishError};

use crate::driver::Command;
use crate::driver::listeners::{Listening, listening};
use crate::mesh::{Mesh, RequestError};

impl Mesh {
    /// Sends a message of up to 64 KiB to all [subscribers](Self::subscribe) of a topic on all
    /// nodes, such as the position of a cursor.
    ///
    /// Messages are not stored and may be lost, also because a node is offline. Write data that
    /// matters under a key instead.
    ///
    /// # Errors
    /// [`PublishError`]. No subscriber has received the message then.
    ///
    /// # Examples
    /// ```
    /// # use meshwork_node as meshwork;
    /// use meshwork::{Key, Prefix};
    /// # tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap().block_on(async {
    /// # let folder = tempfile::tempdir()?;
    /// # meshwork::setup::found(folder.path(), "home", &meshwork::setup::SetupOptions::default())?;
    /// # let mesh = meshwork::Mesh::builder(folder.path()).listen("127.0.0.1:0".parse()?).start().await?;
    /// let mut heard = mesh.subscribe(Prefix::parse("notes/")?).await.ok_or("stopped")?;
    /// mesh.publish(&Key::parse("notes/today")?, b"ann is here").await?;
    /// assert_eq!(heard.next().await.ok_or("stopped")?.bytes, b"ann is here");
    /// # mesh.stop().await;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    pub async fn publish(
        &self,
        topic: &Key,
        bytes: &[u8],
    ) -> Result<(), RequestError<PublishError>> {
        let (topic, bytes) = (topic.clone(), bytes.to_vec());
        let publish = self.call(move |node, clock| {
            let replication = node.replication_mut();
            replication.publish((clock.now, clock.wall_ms), topic, bytes)
        });
        Ok(publish.await.ok_or(RequestError::Stopped)??)
    }

    /// Subscribes to messages that are [published](Self::publish) from now on under a prefix.
    ///
    /// Returns `None` if the node has stopped.
    pub async fn subscribe(&self, prefix: Prefix) -> Option<Listening> {
        let (listener, listening) = listening(prefix);
        self.commands.send(Command::Listen(listener)).await.ok()?;
        Some(listening)
    }
}
