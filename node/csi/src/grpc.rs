//! Sends and answers gRPC calls as bytes, so that methods and fields that this program does not know pass through.

use std::future::Future;
use std::path::Path;

use hyper::body::Incoming;
use hyper::client::conn::http2::handshake;
use hyper::http::uri::{PathAndQuery, Uri};
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::bytes::{Buf as _, BufMut as _, Bytes};
use tokio::net::UnixStream;
use tonic::body::Body;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic::{Request, Response, Status};

pub type Answer = Result<Response<Bytes>, Status>;

/// Answers a call with one request and one response, as all calls to a node are. `answer` gets the method's path.
pub async fn answer<F: Future<Output = Answer>>(
    request: hyper::Request<Incoming>,
    answer: impl Fn(String, Request<Bytes>) -> F,
) -> hyper::Response<Body> {
    let method = request.uri().path().to_owned();
    tonic::server::Grpc::new(Raw).unary(tower::service_fn(|call| answer(method.clone(), call)), request).await
}

/// Calls a method on a new connection, so that a restart of the server needs no handling.
pub async fn call(socket: &Path, method: &str, request: Request<Bytes>) -> Answer {
    let unreachable = |error: &dyn std::fmt::Display| {
        Status::unavailable(format!(
            "cannot connect to {}: {error}; check the driver's pod on this node",
            socket.display()
        ))
    };
    let stream = UnixStream::connect(socket).await.map_err(|error| unreachable(&error))?;
    let connected = handshake::<_, _, Body>(TokioExecutor::new(), TokioIo::new(stream)).await;
    let (sender, connection) = connected.map_err(|error| unreachable(&error))?;
    // The task ends when the sender is dropped.
    tokio::spawn(connection);
    let channel = tower::service_fn(move |request| {
        let mut sender = sender.clone();
        async move { sender.send_request(request).await }
    });
    let method = PathAndQuery::try_from(method).map_err(|error| Status::unimplemented(error.to_string()))?;
    let mut client = tonic::client::Grpc::with_origin(channel, Uri::from_static("http://localhost"));
    client.unary(request, method, Raw).await.map_err(|status| {
        // After a broken connection, the call may have had its effect. kubelet assumes that only for some codes.
        std::error::Error::source(&status).map(|cause| unreachable(&cause)).unwrap_or(status)
    })
}

#[derive(Clone, Copy)]
struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put(message);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}
