package meshstore

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"path"
	"regexp"
	"strings"
)

// wrongServerID is how fromHandshake recognises the error of verifyServerID.
const wrongServerID = "the node's certificate does not match the server ID"

var serverIDSyntax = regexp.MustCompile(`^spiffe://[\w.-]+(/[\w.*-]+)+$`)

func (c Config) hasTLS() bool { return c.TLS != nil || c.CAFile != "" }

// hasCertificateCallback says whether the program renews its certificate itself, so that a new connection may get another.
func (c Config) hasCertificateCallback() bool {
	return c.TLS != nil && c.TLS.GetClientCertificate != nil
}

// checkSecurity checks that the settings for TLS and tokens fit together.
func (c Config) checkSecurity() error {
	switch {
	case !c.hasTLS() && (c.CertFile != "" || c.KeyFile != ""):
		return invalid("certificate", "needs TLS; also set CAFile")
	case (c.CertFile == "") != (c.KeyFile == ""):
		return invalid("certificate", "set both CertFile and KeyFile")
	case c.Token != "" && c.TokenFile != "":
		return invalid("token", "set Token or TokenFile, not both")
	case !c.hasTLS() && (c.Token != "" || c.TokenFile != ""):
		return invalid("token", "needs TLS, or it would be sent in plain text; also set CAFile")
	case c.ServerID == "":
		return nil
	case c.CAFile == "" && (c.TLS == nil || c.TLS.RootCAs == nil):
		return invalid("server ID", "needs the bundle of its trust domain; also set CAFile")
	case !serverIDSyntax.MatchString(c.ServerID) || strings.Count(c.ServerID, "*") > 1:
		return invalid("server ID", "must be a SPIFFE ID with at most one * in its path, like spiffe://prod/meshstore/node/*")
	}
	return nil
}

// tlsSettings returns nil without TLS.
func (c Config) tlsSettings(files credentialFiles) (*tls.Config, error) {
	if !c.hasTLS() {
		return nil, nil
	}
	settings := &tls.Config{MinVersion: tls.VersionTLS12}
	if c.TLS != nil {
		settings = c.TLS.Clone()
	}
	if c.CAFile != "" {
		if settings.RootCAs == nil {
			settings.RootCAs = x509.NewCertPool()
		}
		settings.RootCAs = settings.RootCAs.Clone()
		if !settings.RootCAs.AppendCertsFromPEM([]byte(files.ca.content)) {
			return nil, invalid("ca", "%s must hold a certificate in PEM", c.CAFile)
		}
	}
	if c.CertFile != "" {
		identity, err := tls.X509KeyPair([]byte(files.cert.content), []byte(files.key.content))
		if err != nil {
			return nil, invalid("certificate", "%s and %s must be a certificate and its key in PEM: %v", c.CertFile, c.KeyFile, err)
		}
		settings.Certificates = append([]tls.Certificate{identity}, settings.Certificates...)
	}
	if c.ServerID != "" {
		requireServerID(settings, c.ServerID)
	}
	return settings, nil
}

// requireServerID replaces the check of the host. Go can only turn that off along with the check of the chain.
func requireServerID(settings *tls.Config, pattern string) {
	verifyMore := settings.VerifyConnection
	settings.InsecureSkipVerify = true
	settings.VerifyConnection = func(state tls.ConnectionState) error {
		if err := verifyServerID(state.PeerCertificates, settings.RootCAs, pattern); err != nil || verifyMore == nil {
			return err
		}
		return verifyMore(state)
	}
}

// verifyServerID accepts a certificate that a trusted authority has signed, and whose only URI matches the pattern.
func verifyServerID(chain []*x509.Certificate, roots *x509.CertPool, pattern string) error {
	own := chain[0]
	intermediates := x509.NewCertPool()
	for _, certificate := range chain[1:] {
		intermediates.AddCert(certificate)
	}
	if _, err := own.Verify(x509.VerifyOptions{Roots: roots, Intermediates: intermediates}); err != nil {
		return err
	}
	if len(own.URIs) != 1 {
		return fmt.Errorf("%s %s: it has %d URIs instead of one", wrongServerID, pattern, len(own.URIs))
	}
	// A * stands for at least one character.
	if matches, _ := path.Match(strings.Replace(pattern, "*", "?*", 1), own.URIs[0].String()); !matches {
		return fmt.Errorf("%s %s: it is for %s", wrongServerID, pattern, own.URIs[0])
	}
	return nil
}
