version: v2
clean: true
inputs:
  - directory: ../../proto
    paths:
      - ../../proto/meshstore/v1/broker.proto
      - ../../proto/meshstore/v1/cluster.proto
      - ../../proto/meshstore/v1/lease.proto
      - ../../proto/meshstore/v1/mailbox.proto
      - ../../proto/meshstore/v1/policy.proto
      - ../../proto/meshstore/v1/storage.proto
      - ../../proto/meshstore/v1/transactions.proto
      - ../../proto/meshstore/v1/watch.proto
  - directory: proto
plugins:
  - local: protoc-gen-es
    out: src/generated
    include_imports: true
    opt: [target=ts, import_extension=js]
