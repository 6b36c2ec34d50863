version: v2
clean: true
inputs:
  - directory: ../proto
  - directory: ../clients/javascript/proto
    paths: [../clients/javascript/proto/google/rpc/details.proto]
plugins:
  - local: protoc-gen-es
    out: src/generated
    opt: [target=ts]
