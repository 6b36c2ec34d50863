// Package meshstorev1 is the gRPC API of meshstore, generated from the folder proto by clients/go/generate.
//
// Pass a *meshstore.Client to the constructors of its clients, such as NewBrokerClient. Their calls then find the leader, are
// retried, and are executed exactly once.
package meshstorev1
