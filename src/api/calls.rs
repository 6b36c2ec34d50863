//! Generates code from the `call` option of each `rpc` in `proto/`. The option, defined in `options.proto`, specifies
//! who may make the call, whether only the leader serves it, whether it may be part of a transaction, and whether it is
//! idempotent (`repeatable`).
//!
//! * `methods.rs`, for `src/server/protocol/methods.rs`: a table of all calls.
//! * `needs.rs`, for `src/server/middleware/required_permissions.rs`: the permissions that each request needs.
//! * `handlers.rs`, for `src/server/services/handlers.rs`: a trait for each service, and the registration of its handlers.
//! * `requests.rs`, for `src/client/transport/rpc.rs`: how a client makes each call.
//! * `paths.rs`, for `src/client/transport/by_path.rs`: the same as a table, for calls with encoded messages.
//! * `storage_calls.rs`, for `proto/storage_service.rs`: the calls of the storage contract, which embedded stores also serve.
//!
//! So a call is declared once, and a call without its option does not compile. To add one, write its `rpc` and messages, its
//! handler, and its function in a layer.

use std::{error::Error, fmt::Write as _};

use protox::prost_reflect::{
    DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor, ReflectMessage as _, ServiceDescriptor,
};

const PACKAGE: &str = "meshstore.v1";
/// Services without generated handlers: `Calls` multiplexes the calls of the others, and `Peer` is for node-to-node traffic.
/// They consist mostly of streams, and tonic's own code serves them.
const SERVED_BY_TONIC: [&str; 2] = ["Calls", "Peer"];

/// An RPC method and the value of its `call` option.
struct Call {
    method: MethodDescriptor,
    options: DynamicMessage,
}

/// All calls of a service, in the order of the proto. Errors: a call has no option.
fn calls(service: &ServiceDescriptor) -> Result<Vec<Call>, Box<dyn Error>> {
    let extension = service.parent_pool().get_extension_by_name("meshstore.v1.call").ok_or("no option for calls")?;
    let calls = service.methods().map(|method| {
        let options = method.options();
        if !options.has_extension(&extension) {
            return Err(
                format!("{} has no `option (call)`: see proto/meshstore/v1/options.proto", method.full_name()).into()
            );
        }
        let option = options.get_extension(&extension).as_message().cloned();
        Ok(Call { method, options: option.ok_or("the option of calls is a message")? })
    });
    calls.collect()
}

impl Call {
    fn flag(&self, field: &str) -> bool {
        self.options.get_field_by_name(field).is_some_and(|value| value.as_bool() == Some(true))
    }

    fn text(&self, field: &str) -> Option<String> {
        let value = self.options.get_field_by_name(field)?;
        value.as_str().filter(|text| !text.is_empty()).map(Into::into)
    }

    /// The model's name for an enum value, for example `NodeState` for `NODE_STATE`. `None` for the unspecified value.
    fn enum_value(&self, field: &str) -> Option<String> {
        let value = self.options.get_field_by_name(field)?.as_enum_number().filter(|number| *number != 0)?;
        let kind = self.options.descriptor().get_field_by_name(field)?.kind();
        let name = kind.as_enum()?.get_value(value)?.name().to_owned();
        Some(camel_case(&name))
    }

    /// For example `/meshstore.v1.Mesh/PutState`.
    fn path(&self) -> String {
        format!("/{}/{}", self.method.parent_service().full_name(), self.method.name())
    }

    fn function_name(&self) -> String {
        snake_case(self.method.name())
    }

    fn access(&self) -> String {
        match (self.enum_value("needs"), self.enum_value("of")) {
            _ if self.flag("peer") => "Access::Peer".into(),
            (Some(permission), Some(surface)) => format!("Access::Of(Permission::{permission}, Surface::{surface})"),
            (Some(permission), None) => format!("Access::Each(Permission::{permission})"),
            (None, _) => "Access::Known".into(),
        }
    }

    /// Whether executing the call twice may differ from executing it once.
    fn is_write(&self) -> bool {
        self.flag("leader") && !self.flag("repeatable")
    }

    fn is_streaming(&self) -> bool {
        self.method.is_client_streaming() || self.method.is_server_streaming()
    }

    /// The signature of the call's handler.
    fn handler_signature(&self) -> String {
        let function = self.function_name();
        let mut request = format!("v1::{}", self.method.input().name());
        let mut response = format!("v1::{}", self.method.output().name());
        if self.method.is_client_streaming() {
            request = format!("Streaming<{request}>");
        }
        if self.method.is_server_streaming() {
            response = format!("BoxStream<'static, Result<{response}, Status>>");
        }
        format!(
            "fn {function}(self: Arc<Self>, _: Request<{request}>) -> impl Future<Output = RpcResult<{response}>> + Send"
        )
    }
}

/// For example `put_state` for `PutState`.
fn snake_case(name: &str) -> String {
    let mut function = String::new();
    for (at, letter) in name.char_indices() {
        if letter.is_uppercase() && at > 0 {
            function.push('_');
        }
        function.extend(letter.to_lowercase());
    }
    function
}

/// For example `NodeState` for `node_state` or `NODE_STATE`.
fn camel_case(name: &str) -> String {
    name.split('_').map(|word| word[..1].to_uppercase() + &word[1..].to_lowercase()).collect()
}

fn has_field(message: &MessageDescriptor, field: &str) -> bool {
    message.get_field_by_name(field).is_some()
}

/// The names of the generated files, with their content.
pub(crate) fn code(pool: &DescriptorPool) -> Result<[(&'static str, String); 6], Box<dyn Error>> {
    let mut methods = String::from("&[");
    let mut permissions = String::new();
    let mut handlers = String::new();
    let mut requests = String::new();
    let mut paths = String::from("&[");
    for service in pool.services().filter(|service| service.parent_file().package_name() == PACKAGE) {
        let calls = calls(&service)?;
        for call in &calls {
            write_method(call, &mut methods)?;
        }
        if !SERVED_BY_TONIC.contains(&service.name()) {
            for call in &calls {
                write_permissions(call, &mut permissions)?;
                write_client_call(call, &mut requests, &mut paths)?;
            }
            write_service_trait(&service, &calls, &mut handlers)?;
        }
    }
    methods.push(']');
    paths.push(']');
    Ok([
        ("methods.rs", methods),
        ("needs.rs", permissions),
        ("handlers.rs", handlers),
        ("requests.rs", requests),
        ("paths.rs", paths),
        ("storage_calls.rs", storage_calls(pool)?),
    ])
}

fn write_method(call: &Call, code: &mut String) -> Result<(), Box<dyn Error>> {
    let path = call.path();
    let access = call.access();
    let leader = call.flag("leader");
    let transaction = call.flag("transaction");
    let waits = call.flag("waits");
    writeln!(
        code,
        "Method {{ path: {path:?}, access: {access}, is_leaders: {leader}, is_transactional: {transaction}, waits: {waits} }},"
    )?;
    Ok(())
}

/// Generates the permissions that a request needs, unless `src/server/middleware/required_permissions.rs` defines them.
fn write_permissions(call: &Call, code: &mut String) -> Result<(), Box<dyn Error>> {
    let request = call.method.input();
    let name = request.name();
    let depends_on_content = call.enum_value("needs").is_some() && call.enum_value("of").is_none();
    if call.flag("special") || depends_on_content || call.method.is_client_streaming() {
        return Ok(());
    }
    for field in ["name", "prefix", "owner"] {
        if let Some(field_name) = call.text(field).filter(|field_name| !has_field(&request, field_name)) {
            return Err(format!("{name} has no field {field_name}, which the option of {} names", call.path()).into());
        }
    }
    if call.enum_value("of").as_deref() == Some("Collections") {
        if let Some(field) = call.text("name") {
            writeln!(code, "owned!(Collection({field}): {name});")?;
        } else if let Some(field) = call.text("owner") {
            writeln!(code, "owned!(Listed({field}): {name});")?;
        }
        return Ok(writeln!(code, "needs!(|_request, _access| vec![]; {name});")?);
    }
    let resource = match (call.text("name"), call.text("prefix")) {
        (Some(field), _) if call.enum_value("of").as_deref() == Some("Namespaces") => {
            if request.get_field_by_name(&field).is_some_and(|field| field.supports_presence()) {
                format!(
                    "|surface| match &request.{field} {{ Some(name) => Resource::one(surface, namespace(name)), None => Resource::all(surface) }}"
                )
            } else {
                format!("|surface| Resource::one(surface, namespace(&request.{field}))")
            }
        }
        (Some(field), _) => format!("|surface| Resource::one(surface, &request.{field})"),
        (None, Some(field)) => format!("|surface| Resource::beginning(surface, &request.{field})"),
        (None, None) => "Resource::all".into(),
    };
    let request = if resource.contains("request.") { "request" } else { "_request" };
    writeln!(code, "needs!(|{request}, access| of(access, {resource}); {name});")?;
    Ok(())
}

/// Generates the client's description of a call. Skips streaming calls, which `src/client/transport/rpc.rs` defines.
fn write_client_call(call: &Call, code: &mut String, paths: &mut String) -> Result<(), Box<dyn Error>> {
    if call.is_streaming() {
        return Ok(());
    }
    let request = call.method.input();
    let response = call.method.output();
    let is_write = call.is_write();
    let is_read = !call.flag("leader");
    let is_fenced = call.flag("leader") && matches!(call.enum_value("needs").as_deref(), Some("Write" | "Admin"));
    let path = call.path();
    let name = call.function_name();
    let kind = format!("Kind {{ is_write: {is_write}, is_fenced: {is_fenced}, is_read: {is_read} }}");
    let injected_field = if is_write && let Some(attempt) = request.get_field_by_name("attempt") {
        check_first_fields(&response, &["revision", "leader_id"])?;
        writeln!(code, "write!({} -> {});", request.name(), response.name())?;
        format!("Attempt({})", attempt.number())
    } else if has_field(&response, "header")
        && let Some(read) = request.get_field_by_name("read")
    {
        check_first_fields(&response, &["header"])?;
        writeln!(code, "read!({} -> {});", request.name(), response.name())?;
        format!("ReadOptions({})", read.number())
    } else {
        "None".into()
    };
    let method = format!(
        "Method {{ path: {path:?}, name: {name:?}, kind: {kind}, injected_field: InjectedField::{injected_field} }}"
    );
    writeln!(code, "rpc!({} -> {}, {method});", request.name(), response.name())?;
    writeln!(paths, "{method},")?;
    Ok(())
}

/// Checks that `names` are the fields 1, 2, ... of a response. Clients read these fields without knowing its type.
fn check_first_fields(response: &MessageDescriptor, names: &[&str]) -> Result<(), Box<dyn Error>> {
    for (number, name) in (1..).zip(names) {
        if response.get_field(number).is_none_or(|field| field.name() != *name) {
            return Err(format!("field {number} of {} must be `{name}`", response.name()).into());
        }
    }
    Ok(())
}

/// Generates the trait of a service, and a function that registers its handlers. The trait has no default methods, so
/// the server does not compile if it lacks a handler.
fn write_service_trait(service: &ServiceDescriptor, calls: &[Call], code: &mut String) -> Result<(), Box<dyn Error>> {
    let name = service.name();
    writeln!(code, "/// The calls of `{name}`.\npub trait {name}: Send + Sync + 'static {{")?;
    let mut entries = String::new();
    for call in calls {
        let function = call.function_name();
        let path = call.path();
        let kind = match (call.method.is_client_streaming(), call.method.is_server_streaming()) {
            (false, false) => "unary",
            (true, false) => "upload",
            (false, true) => "download",
            (true, true) => return Err(format!("{path} streams both ways, which only `Calls` does").into()),
        };
        writeln!(code, "    /// `{path}`.\n    {};", call.handler_signature())?;
        writeln!(entries, "        self.{kind}({path:?}, service, S::{function});")?;
    }
    let register = snake_case(name);
    writeln!(code, "}}\nimpl Handlers {{\n    /// Registers the calls of `{name}`.")?;
    writeln!(code, "    pub(super) fn {register}<S: {name}>(&mut self, service: &Arc<S>) {{\n{entries}    }}\n}}")?;
    Ok(())
}

/// Generates a macro that lists the calls of the `Storage` service. The client, the server and embedded stores derive
/// their dispatch from it.
fn storage_calls(pool: &DescriptorPool) -> Result<String, Box<dyn Error>> {
    let service = pool.get_service_by_name("meshstore.v1.Storage").ok_or("no service Storage")?;
    let mut lines = String::new();
    for call in calls(&service)? {
        let kind = if call.is_write() {
            "write"
        } else if call.flag("leader") {
            "repeatable"
        } else {
            "read"
        };
        let request = call.method.input();
        let response = call.method.output();
        writeln!(
            lines,
            "{kind} {}({}) -> {}, {:?};",
            call.function_name(),
            request.name(),
            response.name(),
            call.path()
        )?;
    }
    Ok(format!(
        "/// Invokes the given macro with a line `kind name(Request) -> Response, \"path\";` for each call of the service `Storage`.\n\
         /// The kind is `read`, `write` or `repeatable` (an idempotent call to the leader).\n\
         #[macro_export]\n\
         macro_rules! with_storage_calls {{ ($callback:ident) => {{ $callback! {{\n{lines}}} }}; }}\n"
    ))
}
