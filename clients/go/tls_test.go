package meshstore_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"meshstore"
	. "meshstore/internal/testcluster"
)

// connectAs returns a client with a new token of a service.
func connectAs(t *testing.T, cluster *Cluster, service string) *meshstore.Client {
	return Connect(t, withToken(cluster, knownToken(t, cluster, service)))
}

// knownToken returns a new token of a service, once the node accepts it.
func knownToken(t *testing.T, cluster *Cluster, service string) string {
	token := cluster.NewToken(service)
	Eventually(t, "the node knows the token", func() bool { return !isRefused(t, withToken(cluster, token)) })
	return token
}

func withToken(cluster *Cluster, token string) meshstore.Config {
	config := cluster.Config()
	config.Token, config.TokenFile = token, ""
	return config
}

func isRefused(t *testing.T, config meshstore.Config) bool {
	client, err := meshstore.ConnectConfig(Context(t), config)
	if err == nil {
		client.Close()
	}
	return errors.Is(err, meshstore.ErrUnauthenticated)
}

func TestTokensAndCertificates(t *testing.T) {
	t.Parallel()
	cluster, ctx := Start(t, Options{TLS: true}), Context(t)
	file := func(name string) string { return filepath.Join(cluster.Dir, "tls", name) }
	cluster.Command("security", "cert", "tls", "--service", "billing")
	cluster.Command("policy", "grant", "service/billing", "write", "state:billing/*")

	withFiles := cluster.Config()
	withFiles.TokenFile, withFiles.CertFile, withFiles.KeyFile = "", file("service-billing.crt"), file("service-billing.key")
	withOwnTLS := meshstore.Config{Endpoints: withFiles.Endpoints, DisableStreaming: true, TLS: &tls.Config{
		RootCAs:      x509.NewCertPool(),
		Certificates: []tls.Certificate{Must(tls.LoadX509KeyPair(withFiles.CertFile, withFiles.KeyFile))(t)},
	}}
	withOwnTLS.TLS.RootCAs.AppendCertsFromPEM(Must(os.ReadFile(file("ca.crt")))(t))

	var watch *meshstore.Watch[meshstore.Change[meshstore.Record]]
	for _, client := range []*meshstore.Client{Connect(t, withFiles), Connect(t, withOwnTLS), connectAs(t, cluster, "billing")} {
		watch = Must(client.State().Watch(ctx, "billing/", meshstore.Now()))(t)
		revision := Must(client.State().Put(ctx, "billing/k", nil))(t)
		Equal(t, Next(t, watch.Events()).Revision, revision)
		Fails(t, ErrorOf(client.State().Put(ctx, "other", nil)), meshstore.ErrPermissionDenied, "service/billing")
		Fails(t, ErrorOf(client.State().Watch(ctx, "", meshstore.Now())), meshstore.ErrPermissionDenied)
	}

	cluster.Command("policy", "revoke", "service/billing", "write", "state:billing/*")
	Next(t, watch.Events())
	Fails(t, watch.Err(), meshstore.ErrPermissionDenied)
}

func TestMistakesWithTLSAreNamed(t *testing.T) {
	t.Parallel()
	cluster, plain, ctx := Start(t, Options{TLS: true}), Start(t, Options{}), Context(t)
	cluster.Command("security", "init", "other", "--node", "1=127.0.0.1")
	cluster.Command("security", "cert", "other", "--service", "stranger")
	other := func(name string) string { return filepath.Join(cluster.Dir, "other", name) }
	connect := func(change func(*meshstore.Config)) error {
		config := cluster.Config()
		change(&config)
		return ErrorOf(meshstore.ConnectConfig(ctx, config))
	}

	Fails(t, connect(func(c *meshstore.Config) { c.TokenFile = "" }), meshstore.ErrUnauthenticated)
	Fails(t, connect(func(c *meshstore.Config) { c.TokenFile = other("admin.token") }), meshstore.ErrUnauthenticated)
	Fails(t, connect(func(c *meshstore.Config) { c.CAFile = other("ca.crt") }), meshstore.ErrInvalidArgument, "not signed by")
	Fails(t, connect(func(c *meshstore.Config) { c.CAFile, c.TokenFile = "", "" }), meshstore.ErrInvalidArgument, "speaks TLS")
	Fails(t, connect(func(c *meshstore.Config) { c.Endpoints = plain.Config().Endpoints }), meshstore.ErrInvalidArgument, "not speak TLS")
	Fails(t, connect(func(c *meshstore.Config) { c.TLS = &tls.Config{ServerName: "other.example"} }), meshstore.ErrInvalidArgument,
		"a name in its certificate")
	Fails(t, connect(func(c *meshstore.Config) { c.CertFile = other("service-stranger.crt") }), meshstore.ErrInvalidArgument, "KeyFile")
	Fails(t, connect(func(c *meshstore.Config) {
		c.TokenFile, c.CertFile, c.KeyFile = "", other("service-stranger.crt"), other("service-stranger.key")
	}), meshstore.ErrUnauthenticated)

	err := connect(func(c *meshstore.Config) { c.Token, c.TokenFile = "mst_se cret", "" })
	Fails(t, err, meshstore.ErrInvalidArgument, "token")
	Equal(t, strings.Contains(err.Error(), "cret"), false)
	err = connect(func(c *meshstore.Config) { c.TokenFile = "mst_secret" })
	Fails(t, err, meshstore.ErrInvalidArgument, "no such file")
	Equal(t, strings.Contains(err.Error(), "cret"), false)
}
