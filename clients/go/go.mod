module meshstore

go 1.19

require (
	github.com/gofrs/flock v0.8.1
	go.etcd.io/bbolt v1.3.9
	google.golang.org/grpc v1.64.1
	google.golang.org/protobuf v1.33.0
)
