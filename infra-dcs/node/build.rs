//! Generates the services that the kubelet calls. Does not need `protoc`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let descriptors = protox::compile(["csi.proto", "registration.proto"], ["proto"])?;
    let generator = tonic_prost_build::configure().build_client(false);
    Ok(generator.compile_fds(descriptors)?)
}
