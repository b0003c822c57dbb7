//! What all scenarios of `tickwire bench` check before they start.

use crate::{
    connection::{ConnectionArgs, Remote},
    failure::{Failure, Outcome},
    output,
};

/// Hides an option of TLS in the help, because the bench has no TLS.
pub fn hide_tls(option: clap::Arg) -> clap::Arg {
    if ["ca", "tls_cert", "tls_key"].contains(&option.get_id().as_str()) { option.hide(true) } else { option }
}

/// `TICKWIRE_CA` is no error, because it may be set for other commands.
pub fn refuse_tls(connection: &ConnectionArgs) -> Outcome {
    if connection.has_tls_flag() {
        return Err(Failure::usage("the bench does not support TLS; leave out --ca, --tls-cert and --tls-key"));
    }
    Ok(())
}

/// The bench posts to the root of a host, where the key could reach another application.
pub async fn refuse_path(node: &Remote) -> Outcome {
    if node.url.base(&node.ca).await? != node.url.origin() {
        let url = &node.url;
        return Err(Failure::usage(format!("{url}: the bench cannot post below a path; give the node's own address")));
    }
    Ok(())
}

/// Says so if this program is too slow for a measurement.
pub fn warn_of_debug_build() {
    if cfg!(debug_assertions) {
        output::print_warning("this is a debug build, which is much slower than a release build");
    }
}
