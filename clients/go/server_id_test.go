package meshstore

import (
	"crypto/x509"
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
