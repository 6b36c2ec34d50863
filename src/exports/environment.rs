//! The released paths of `meshstore_platform`. They are internal, so this list does not grow.

pub use meshstore_platform::{Clock, Disk, Environment, Executor, Net, Signal, Step, Worker};

pub use crate::environment::disk::{read_only as read_only_disk, read_only as untouched, reserve};
pub use crate::environment::net::{listen_at, unread};
pub use crate::{config, metrics, security};

pub mod clock {
    pub use meshstore_platform::clock::{Clock, RealClock};
}

pub mod disk {
    pub use meshstore_platform::disk::{Disk, File, OpenMode, RealDisk, create_dir_durably, sync_parent};

    pub mod read_only {
        pub use meshstore_platform::disk::read_only::{ReadOnlyDisk, Untouched};
    }

    pub mod reserve {
        pub use meshstore_platform::disk::reserve::Reserve;
    }
}

pub mod encryption {
    pub use meshstore_platform::encryption::{DataKey, KeyId, Keyring, NONCE_BYTES, TAG_BYTES, WrappedKey, new_key};
}

pub mod executor {
    pub use meshstore_platform::executor::{
        Executor, Running, Signal, Step, Tasks, Threads, Worker, drive, run_blocking,
    };
}

pub mod net {
    pub use meshstore_platform::net::{
        ByteStream, Certified, ChannelOptions, Connection, Io, Listener, Net, Proof, RealNet, accepting, channel,
        file_limit, incoming, next_connection, raise_file_limit,
    };

    pub mod listen_at {
        pub use meshstore_platform::net::listen_at::ListenAt;
    }

    pub mod to_node {
        pub use meshstore_platform::net::to_node::to_node;
    }

    pub mod unread {
        pub use meshstore_platform::net::unread::Unread;
    }
}

pub mod os {
    pub use meshstore_platform::os::{
        FileSystem, URL_OPENER, abstract_socket, allocate_beyond_end, die_with_parent, file_system, restart_path,
        running_program,
    };
}

pub mod sabotage {
    pub use meshstore_platform::compat::{Sabotage, on};
}

pub mod timeline {
    pub use meshstore_platform::timeline::{Begun, Period, StageStart, Timeline};
}
