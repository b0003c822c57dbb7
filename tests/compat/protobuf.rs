//! Messages, fields, enums, services and methods of the gRPC API and of the mesh, from the descriptors that the server is built with.

use std::fs;

use prost::Message as _;
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet,
    MethodDescriptorProto, field_descriptor_proto::Label,
};

use crate::{release::List, sources};

/// `tickwire.v1.Quote.bid = 2 string`, `tickwire.v1.Market/Publish(stream .tickwire.v1.Quote) .tickwire.v1.Report`.
pub(crate) fn list() -> List {
    let path = sources::root().join("crates/core/proto/src/generated/descriptors.bin");
    let descriptors = FileDescriptorSet::decode(fs::read(path).unwrap().as_slice()).unwrap();
    let own = descriptors.file.iter().filter(|file| file.package().starts_with("tickwire."));
    own.flat_map(file_lines).collect()
}

fn file_lines(file: &FileDescriptorProto) -> Vec<String> {
    let package = file.package();
    let mut lines = Vec::new();
    for message in &file.message_type {
        add_message(package, message, &mut lines);
    }
    for kind in &file.enum_type {
        add_enum(package, kind, &mut lines);
    }
    for service in &file.service {
        let name = format!("{package}.{}", service.name());
        lines.extend(service.method.iter().map(|method| format!("{name}/{}", signature(method))));
        lines.push(format!("service {name}"));
    }
    lines
}

fn add_message(scope: &str, message: &DescriptorProto, lines: &mut Vec<String>) {
    let name = format!("{scope}.{}", message.name());
    for nested in &message.nested_type {
        add_message(&name, nested, lines);
    }
    for kind in &message.enum_type {
        add_enum(&name, kind, lines);
    }
    lines.extend(message.field.iter().map(|field| format!("{name}.{}", field_line(field, message))));
    lines.push(format!("message {name}"));
}

fn add_enum(scope: &str, kind: &EnumDescriptorProto, lines: &mut Vec<String>) {
    let name = format!("{scope}.{}", kind.name());
    lines.extend(kind.value.iter().map(|value| format!("{name}.{} = {}", value.name(), value.number())));
    lines.push(format!("enum {name}"));
}

fn field_line(field: &FieldDescriptorProto, message: &DescriptorProto) -> String {
    let kind = match field.type_name() {
        "" => field.r#type().as_str_name().trim_start_matches("TYPE_").to_lowercase(),
        name => name.to_owned(),
    };
    let label = if field.label() == Label::Repeated {
        "repeated ".to_owned()
    } else if field.proto3_optional() {
        "optional ".to_owned()
    } else if let Some(index) = field.oneof_index {
        format!("one of {} ", message.oneof_decl[usize::try_from(index).unwrap()].name())
    } else {
        String::new()
    };
    format!("{} = {} {label}{kind}", field.name(), field.number())
}

fn signature(method: &MethodDescriptorProto) -> String {
    let stream = |is_stream| if is_stream { "stream " } else { "" };
    let input = format!("{}{}", stream(method.client_streaming()), method.input_type());
    let output = format!("{}{}", stream(method.server_streaming()), method.output_type());
    format!("{}({input}) {output}", method.name())
}
