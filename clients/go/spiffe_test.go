package meshstore_test

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"math/big"
	"net/url"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"meshstore"
	. "meshstore/internal/testcluster"
)

// trustDomain issues SVIDs, which name no host, into a directory.
type trustDomain struct {
	t   *testing.T
	dir string
	ca  *x509.Certificate
	key ed25519.PrivateKey
}

func newTrustDomain(t *testing.T) *trustDomain {
	d := &trustDomain{t: t, dir: t.TempDir(), key: newKey(t), ca: &x509.Certificate{
		Subject: pkix.Name{CommonName: "prod"}, IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}}
	d.sign("bundle", d.ca, d.key, time.Hour)
	return d
}

func newKey(t *testing.T) ed25519.PrivateKey {
	_, key, err := ed25519.GenerateKey(rand.Reader)
	Check(t, err)
	return key
}

func (d *trustDomain) path(name string) string { return filepath.Join(d.dir, name) }

// issue writes NAME.crt and then NAME.key, for spiffe://prod/NAME.
func (d *trustDomain) issue(name string, lifetime time.Duration) {
	id := &url.URL{Scheme: "spiffe", Host: "prod", Path: "/" + name}
	d.sign(name, &x509.Certificate{URIs: []*url.URL{id}, KeyUsage: x509.KeyUsageDigitalSignature}, newKey(d.t), lifetime)
}

func (d *trustDomain) sign(name string, template *x509.Certificate, key ed25519.PrivateKey, lifetime time.Duration) {
	template.SerialNumber = big.NewInt(time.Now().UnixNano())
	template.NotBefore = time.Now().Add(-time.Hour)
	template.NotAfter = time.Now().Add(lifetime)
	write := func(suffix, kind string, der []byte) {
		writeFile(d.t, d.path(name+suffix), string(pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der})))
	}
	write(".crt", "CERTIFICATE", Must(x509.CreateCertificate(rand.Reader, template, d.ca, key.Public(), d.key))(d.t))
	write(".key", "PRIVATE KEY", Must(x509.MarshalPKCS8PrivateKey(key))(d.t))
}

// startNode returns the settings of its administrator.
func (d *trustDomain) startNode() meshstore.Config {
	d.issue("node-1", time.Hour)
	d.issue("admin", time.Hour)
	const rules = `[{ id = "spiffe://prod/node-{id}", principal = "node/{id}" }, { id = "spiffe://prod/admin", principal = "person/admin" }]`
	config := Start(d.t, Options{Settings: []string{
		"tls.cert=" + d.path("node-1.crt"),
		"tls.key=" + d.path("node-1.key"),
		fmt.Sprintf(`auth.spiffe=[{ trust_domain = "prod", bundle = %q, rules = %s }]`, d.path("bundle.crt"), rules),
	}}).Config()
	config.CAFile = d.path("bundle.crt")
	config.CertFile = d.path("admin.crt")
	config.KeyFile = d.path("admin.key")
	config.ServerID = "spiffe://prod/node-*"
	return config
}

func TestNodesAreVerifiedByTheirSPIFFEID(t *testing.T) {
	t.Parallel()
	config, ctx := newTrustDomain(t).startNode(), Context(t)
	var verifiedChains atomic.Int64
	config.TLS = &tls.Config{VerifyPeerCertificate: func(_ [][]byte, chains [][]*x509.Certificate) error {
		verifiedChains.Store(int64(len(chains)))
		return nil
	}}
	identity := Must(Connect(t, config).WhoAmI(ctx))(t)
	Equal(t, verifiedChains.Load(), 1)
	Equal(t, identity.Principal, "person/admin")
	Equal(t, identity.Subject, "spiffe://prod/admin")

	for id, reason := range map[string]string{
		"":                      "set ServerID",
		"spiffe://prod/node-2":  "it is for spiffe://prod/node-1",
		"spiffe://prod/node-1*": "it is for spiffe://prod/node-1",
		"spiffe://*/node-1":     "must be a SPIFFE ID",
	} {
		wrong := config
		wrong.ServerID = id
		Fails(t, ErrorOf(meshstore.ConnectConfig(ctx, wrong)), meshstore.ErrInvalidArgument, reason)
	}
	config.CAFile = newTrustDomain(t).path("bundle.crt")
	Fails(t, ErrorOf(meshstore.ConnectConfig(ctx, config)), meshstore.ErrInvalidArgument, "not signed by")
}

func TestCallsAndWatchesOutliveTheirCertificate(t *testing.T) {
	t.Parallel()
	for _, source := range []string{"files", "callback"} {
		source := source
		t.Run(source, func(t *testing.T) {
			t.Parallel()
			domain, ctx := newTrustDomain(t), Context(t)
			config := domain.startNode()
			if source == "callback" {
				config.CertFile, config.KeyFile = "", ""
				config.TLS = &tls.Config{GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
					identity, err := tls.LoadX509KeyPair(domain.path("admin.crt"), domain.path("admin.key"))
					return &identity, err
				}}
			}
			var client *meshstore.Client
			var watch *meshstore.Watch[meshstore.Change[meshstore.Record]]
			lifetime := 2 * time.Second
			Eventually(t, "a certificate lasts until it is replaced", func() bool {
				lifetime *= 2
				validUntil := time.Now().Add(lifetime - time.Second)
				domain.issue("admin", lifetime)
				var err error
				if client, err = meshstore.ConnectConfig(ctx, config); err == nil {
					connected := client
					t.Cleanup(func() { connected.Close() })
					watch, err = client.State().Watch(ctx, "", meshstore.Now())
				}
				domain.issue("admin", time.Hour)
				return err == nil && time.Now().Before(validUntil)
			})
			for end := time.Now().Add(lifetime + time.Second); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
				revision := Must(client.State().Put(ctx, "key", nil))(t)
				Equal(t, Next(t, watch.Events()).Revision, revision)
			}
		})
	}
}
