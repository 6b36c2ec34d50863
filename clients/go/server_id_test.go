package meshstore

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"math/big"
	"net/url"
	"testing"
)

// No node starts with such a certificate.
func TestOnlyAWorkloadHasAServerID(t *testing.T) {
	id := &url.URL{Scheme: "spiffe", Host: "prod", Path: "/node"}
	for name, certificate := range map[string]*x509.Certificate{
		"an authority":     {URIs: []*url.URL{id}, IsCA: true},
		"a signer of CRLs": {URIs: []*url.URL{id}, KeyUsage: x509.KeyUsageCRLSign},
		"two URIs":         {URIs: []*url.URL{id, id}},
		"no URI":           {},
	} {
		if verifyServerID(certificate, id.String()) == nil {
			t.Errorf("accepted: %s", name)
		}
	}
}

func TestOnlyTheCAsOfItsDomainCountInAMixedBundle(t *testing.T) {
	ca := func(uris ...*url.URL) string {
		public, key, _ := ed25519.GenerateKey(rand.Reader)
		template := &x509.Certificate{SerialNumber: big.NewInt(1), URIs: uris, IsCA: true, BasicConstraintsValid: true}
		der, err := x509.CreateCertificate(rand.Reader, template, template, public, key)
		if err != nil {
			t.Fatal(err)
		}
		return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}))
	}
	prod := ca(&url.URL{Scheme: "spiffe", Host: "prod"})
	partner := ca(&url.URL{Scheme: "spiffe", Host: "partner"})
	unnamed := ca()
	for name, c := range map[string]struct{ bundle, expected string }{
		"a federation":       {partner + prod + unnamed, prod},
		"an upstream CA":     {prod + unnamed, prod + unnamed},
		"a root of another":  {partner, partner},
		"none of the domain": {partner + unnamed, ""},
	} {
		if string(casOf("prod", []byte(c.bundle))) != c.expected {
			t.Errorf("wrong CAs for %s", name)
		}
	}
}
