//! Answers kubelet's calls: those about encrypted volumes itself, and all others through the driver.
//!
//! Guarantees: a plain volume needs no gateway. The driver never gets the pod's token for the gateways, and never unstages a
//! disk below an open mapping. A change of a volume continues if kubelet gives up.

mod locks;
mod mark;
pub mod token;

use std::sync::Arc;

use keymesh_wire::printable::printable;
use keymesh_wire::volumes::is_namespace;
use prost::Message as _;
use prost::bytes::Bytes;
use tonic::{Request, Response, Status};

use self::locks::Locks;
use self::mark::Marked;
use crate::failure::{Failure, Kind};
use crate::grpc::{self, Answer};
use crate::messages::{self, AccessMode, Edited as _, Expand, Publish, Size, Stage, VolumeAt, WantedSize, decode};
use crate::monitoring::Calls;
use crate::volume::{PodAccess, Publication, Volume, Worker};

/// The entry of a request's context with the pod's namespace.
pub const NAMESPACE: &str = "csi.storage.k8s.io/pod.namespace";

pub struct Proxy {
    pub worker: Arc<Worker>,
    pub calls: Calls,
    locks: Locks,
}

/// The result of a call, and the volume if that is encrypted.
type Outcome = (Option<String>, Answer);

impl Proxy {
    pub fn new(worker: Worker) -> Self {
        Self { worker: Arc::new(worker), calls: Calls::default(), locks: Locks::default() }
    }

    pub async fn answer(self: Arc<Self>, method: String, request: Request<Bytes>) -> Answer {
        let (encrypted, answer) = match method.as_str() {
            messages::STAGE => self.stage(request).await?,
            messages::PUBLISH => self.publish(request).await?,
            messages::UNPUBLISH => self.unpublish(request).await?,
            messages::UNSTAGE => self.unstage(request).await?,
            messages::EXPAND => self.expand(request).await?,
            messages::STATS => self.stats(request).await?,
            _ => return self.forward(&method, request).await,
        };
        self.calls.count(&method, encrypted.is_some(), answer.as_ref().err().map(|status| Kind::of(status.code())));
        let Some(volume) = encrypted else { return answer };
        answer.map_err(|status| {
            let text = printable(&format!("keymesh-csi: volume {volume}: {}", status.message()));
            tracing::warn!(method, "{text}");
            Status::new(status.code(), text)
        })
    }

    async fn stage(&self, request: Request<Bytes>) -> Result<Outcome, Status> {
        let mut asked: Stage = decode(request.get_ref())?;
        token::take(&mut asked.secrets, &mut asked.context);
        let Some(marked) = Marked::of(asked.capability.as_deref())? else {
            return Ok(self.forward_plain(messages::STAGE, &asked.volume, request.map(|raw| asked.over(&raw))).await);
        };
        // This call has no token, so the volume opens when it is published.
        asked.capability = Some(marked.as_block());
        let answer = match marked.mounting() {
            Ok(_) => self.forward(messages::STAGE, request.map(|raw| asked.over(&raw))).await,
            Err(failure) => Err(failure.into()),
        };
        Ok((Some(asked.volume), answer))
    }

    async fn publish(&self, request: Request<Bytes>) -> Result<Outcome, Status> {
        let mut asked: Publish = decode(request.get_ref())?;
        let token = token::take(&mut asked.secrets, &mut asked.context);
        let Some(marked) = Marked::of(asked.capability.as_deref())? else {
            return Ok(self.forward_plain(messages::PUBLISH, &asked.volume, request.map(|raw| asked.over(&raw))).await);
        };
        let id = asked.volume.clone();
        let publish = move |volume: &Volume<'_>| {
            let mounting = marked.mounting()?;
            let of_device = Publish {
                target: volume.published_device().to_string_lossy().into_owned(),
                capability: Some(marked.as_block()),
                // Pods that only read share the device with others, and a journal may need its replay.
                is_read_only: mounting.is_disk_read_only,
                ..asked.clone()
            };
            volume.publish(&Publication {
                target: asked.target.into(),
                namespace: asked.context.remove(NAMESPACE).filter(|namespace| is_namespace(namespace)),
                token,
                pod: if asked.is_read_only { PodAccess::Reads } else { PodAccess::Writes },
                mounting,
                of_device: of_device.over(request.get_ref()),
            })
        };
        Ok(self.change(id, move |volume| publish(volume).map(|()| Bytes::new())).await)
    }

    async fn unpublish(&self, request: Request<Bytes>) -> Result<Outcome, Status> {
        let VolumeAt { volume, path } = decode(request.get_ref())?;
        if !self.is_encrypted(&volume).await {
            return Ok((None, self.forward(messages::UNPUBLISH, request).await));
        }
        Ok(self.change(volume, move |volume| volume.unpublish(path.as_ref()).map(|()| Bytes::new())).await)
    }

    async fn unstage(&self, request: Request<Bytes>) -> Result<Outcome, Status> {
        let VolumeAt { volume, .. } = decode(request.get_ref())?;
        Ok(self.forward_plain(messages::UNSTAGE, &volume, request).await)
    }

    async fn expand(&self, request: Request<Bytes>) -> Result<Outcome, Status> {
        let (asked, wanted): (Expand, WantedSize) = (decode(request.get_ref())?, decode(request.get_ref())?);
        let marked = Marked::of(asked.capability.as_deref())?;
        if marked.is_none() && !self.is_encrypted(&asked.volume).await {
            return Ok((None, self.forward(messages::EXPAND, request).await));
        }
        let capability = marked.map_or_else(|| mark::as_block(Some(AccessMode::WRITER)), |marked| marked.as_block());
        let id = asked.volume.clone();
        let expand = move |volume: &Volume<'_>| {
            let path = volume.published_device().to_string_lossy().into_owned();
            let of_device = Expand { volume: asked.volume, path, capability: Some(capability) }.over(request.get_ref());
            let bytes = volume.expand(asked.path.as_ref(), wanted.range.unwrap_or_default().bytes, of_device)?;
            Ok(Size { bytes }.encode_to_vec().into())
        };
        Ok(self.change(id, expand).await)
    }

    async fn stats(&self, request: Request<Bytes>) -> Result<Outcome, Status> {
        let VolumeAt { volume, path } = decode(request.get_ref())?;
        if !self.worker.volume(&volume).is_known() {
            return Ok((None, self.forward(messages::STATS, request).await));
        }
        Ok(self.run(volume, move |volume| Ok(volume.stats(path.as_ref())?.encode_to_vec().into())).await)
    }

    /// Tells for a call without a capability. It waits for a publication that kubelet has given up.
    async fn is_encrypted(&self, volume: &str) -> bool {
        let _lock = self.locks.lock(volume).await;
        self.worker.volume(volume).is_known()
    }

    /// Forwards a call after which the driver uses the disk itself, or lets it go. So no mapping may be left on it.
    async fn forward_plain(&self, method: &str, volume: &str, request: Request<Bytes>) -> Outcome {
        if self.is_encrypted(volume).await
            && let failed @ (_, Err(_)) =
                self.change(volume.into(), |volume| volume.close().map(|()| Bytes::new())).await
        {
            return failed;
        }
        (None, self.forward(method, request).await)
    }

    async fn forward(&self, method: &str, request: Request<Bytes>) -> Answer {
        grpc::call(&self.worker.config.driver_socket, method, request).await
    }

    async fn change(&self, id: String, work: impl Work) -> Outcome {
        let lock = self.locks.lock(&id).await;
        self.run(id, move |volume: &Volume<'_>| {
            let _lock = lock;
            work(volume)
        })
        .await
    }

    /// Runs on a thread, which continues if this future is dropped.
    async fn run(&self, id: String, work: impl Work) -> Outcome {
        let (worker, own) = (self.worker.clone(), id.clone());
        let done = tokio::task::spawn_blocking(move || work(&worker.volume(&own))).await;
        let done = done.unwrap_or_else(|error| Err(Failure::failed(format!("{error}; report this as a bug"))));
        (Some(id), done.map(Response::new).map_err(Status::from))
    }
}

/// The part of a call that blocks. It returns the encoded response.
trait Work: FnOnce(&Volume<'_>) -> Result<Bytes, Failure> + Send + 'static {}

impl<F: FnOnce(&Volume<'_>) -> Result<Bytes, Failure> + Send + 'static> Work for F {}
