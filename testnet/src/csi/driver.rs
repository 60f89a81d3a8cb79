//! A CSI driver for disks that are attached already. It has the habits of real drivers: it logs its requests, formats what it
//! does not recognise, mounts a raw device again for each publication, and ignores requests to expand.

use std::fmt::Debug;
use std::io;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

use axum::http::{Request, Response};
use clap::Parser;
use hyper::body::Incoming;
use prost::Message;
use tonic::Status;
use tonic::body::Body;
use tonic_prost::ProstCodec;

use super::messages::{Abilities, Ability, Capability, DEVICE, Map, Number, Publish, Stage, Texts};

pub(crate) const NAME: &str = "disks.example.com";

/// Arguments: the device, the directory, and the type of file system.
const FORMAT_AND_MOUNT: &str = r#"! mountpoint -q "$1" || exit 0
blkid -p "$0" || "mkfs.$2" "$0"
mkdir -p "$1"
mount -t "$2" "$0" "$1""#;
const BIND: &str = r#"if [ -d "$0" ]; then mkdir -p "$1"; else touch "$1"; fi; mount --bind "$0" "$1""#;
const UNMOUNT: &str = r#"[ ! -e "$0" ] || { umount "$0" || true; rm -d "$0"; }"#;

/// The numbers of the abilities to stage, to report usage, and to expand.
const ABILITIES: [i32; 3] = [1, 2, 3];

/// Serves a CSI driver for tests. It has the options of Proxmox's driver and of the usual registrar
#[derive(Debug, Parser)]
pub struct Driver {
    /// The driver's socket
    #[arg(long)]
    csi_address: String,
    #[arg(long, default_value = "")]
    node_id: String,
    /// Not used
    #[arg(long)]
    kubeconfig: Option<PathBuf>,
    /// Do not stage volumes on this node
    #[arg(long)]
    without_staging_on: Option<String>,
    /// Be the registrar, which names this socket to kubelet
    #[arg(long)]
    kubelet_registration_path: Option<String>,
}

impl Driver {
    /// Serves until the process is killed.
    ///
    /// # Errors
    /// If it cannot listen.
    pub async fn serve(self) -> io::Result<()> {
        if let Some(socket) = self.kubelet_registration_path {
            return super::registrar::serve(socket);
        }
        let socket =
            keymesh_gateway::grpc::socket::bind(self.csi_address.trim_start_matches("unix://").as_ref(), 0o600)?;
        let (driver, (_stop, stopped)) = (Arc::new(self), tokio::sync::watch::channel(false));
        keymesh_gateway::grpc::serve(socket, 1024, stopped, move |request| driver.clone().answer(request)).await;
        Ok(())
    }

    async fn answer(self: Arc<Self>, request: Request<Incoming>) -> Response<Body> {
        let stages = self.without_staging_on.as_ref() != Some(&self.node_id);
        let method = request.uri().path().rsplit('/').next().unwrap_or_default().to_owned();
        match method.as_str() {
            "GetPluginInfo" => reply(request, |(): ()| Ok(Texts { first: NAME.into(), second: "1".into() })).await,
            "NodeGetInfo" => {
                reply(request, |(): ()| Ok(Texts { first: self.node_id.clone(), ..Texts::default() })).await
            }
            "NodeGetCapabilities" => {
                let ability = |&value: &i32| Ability { call: Some(Number { value }) };
                let all = Vec::from_iter(ABILITIES[usize::from(!stages)..].iter().map(ability));
                reply(request, |(): ()| Ok(Abilities { all: all.clone() })).await
            }
            "NodeStageVolume" => {
                let stage = |asked: Stage| match file_system(asked.capability) {
                    Some(kind) => shell(FORMAT_AND_MOUNT, &[device(&asked.attached)?, &asked.staging, &kind]),
                    None => Ok(()),
                };
                reply(request, stage).await
            }
            "NodePublishVolume" => {
                let publish = |asked: Publish| match file_system(asked.capability) {
                    Some(_) if stages => shell(BIND, &[&asked.staging, &asked.target]),
                    Some(kind) => shell(FORMAT_AND_MOUNT, &[device(&asked.attached)?, &asked.target, &kind]),
                    None => shell(BIND, &[device(&asked.attached)?, &asked.target]),
                };
                reply(request, publish).await
            }
            "NodeUnpublishVolume" | "NodeUnstageVolume" => {
                reply(request, |asked: Texts| shell(UNMOUNT, &[&asked.second])).await
            }
            _ => reply(request, |(): ()| Ok(())).await,
        }
    }
}

async fn reply<Q, A>(request: Request<Incoming>, answer: impl Fn(Q) -> Result<A, Status>) -> Response<Body>
where
    Q: Message + Debug + Default + 'static,
    A: Message + 'static,
{
    let method = request.uri().path().to_owned();
    let service = tower::service_fn(|call: tonic::Request<Q>| {
        eprintln!("{method} {:?}", call.get_ref());
        std::future::ready(tokio::task::block_in_place(|| answer(call.into_inner())).map(tonic::Response::new))
    });
    tonic::server::Grpc::new(ProstCodec::<A, Q>::default()).unary(service, request).await
}

fn file_system(capability: Option<Capability>) -> Option<String> {
    Some(capability?.mount?.first)
}

fn device(attached: &Map) -> Result<&str, Status> {
    attached.get(DEVICE).map(String::as_str).ok_or_else(|| Status::invalid_argument("the volume is not attached"))
}

fn shell(script: &str, arguments: &[&str]) -> Result<(), Status> {
    let output = Command::new("sh").args(["-ec", script]).args(arguments).output()?;
    output.status.success().then_some(()).ok_or_else(|| Status::internal(String::from_utf8_lossy(&output.stderr)))
}
