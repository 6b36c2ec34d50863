package meshstore

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"path"
	"regexp"
	"strings"
)

const wrongServerID = "the node's certificate does not match the server ID"

var serverIDSyntax = regexp.MustCompile(`^spiffe://[\w.-]+(/[\w.*-]+)+$`)

func (c Config) hasTLS() bool { return c.TLS != nil || c.CAFile != "" }

// hasCertificateCallback reports whether the program renews its certificate itself, so that a new connection may get another.
func (c Config) hasCertificateCallback() bool {
	return c.TLS != nil && c.TLS.GetClientCertificate != nil
}

// checkSecurity checks that the settings for TLS and tokens are consistent.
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
		bundle := []byte(files.ca.content)
		if c.ServerID != "" {
			domain, _, _ := strings.Cut(strings.TrimPrefix(c.ServerID, "spiffe://"), "/")
			if bundle = casOf(domain, bundle); bundle == nil {
				return nil, invalid("ca", "%s mixes the CAs of several trust domains, and none names spiffe://%s; give only its own", c.CAFile, domain)
			}
		}
		if !settings.RootCAs.AppendCertsFromPEM(bundle) {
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

// casOf returns the part of a bundle that may sign for a trust domain. If the bundle also has the CAs of other domains, as SPIFFE
// helpers write it for a federation, only those that name this domain are used. It returns nil if there are none.
func casOf(domain string, bundle []byte) []byte {
	byDomain := map[string][]byte{}
	namesAnother := false
	for block, rest := pem.Decode(bundle); block != nil; block, rest = pem.Decode(rest) {
		if ca, err := x509.ParseCertificate(block.Bytes); err == nil {
			named := trustDomainOf(ca)
			byDomain[named] = append(byDomain[named], pem.EncodeToMemory(block)...)
			namesAnother = namesAnother || named != "" && named != domain
		}
	}
	if namesAnother && len(byDomain) > 1 {
		return byDomain[domain]
	}
	return bundle
}

// trustDomainOf returns "" for a certificate without a SPIFFE ID.
func trustDomainOf(certificate *x509.Certificate) string {
	for _, uri := range certificate.URIs {
		if uri.Scheme == "spiffe" {
			return uri.Host
		}
	}
	return ""
}

// requireServerID replaces hostname verification. Go can only disable hostname verification together with chain verification. The
// program's own callbacks come afterwards, and get the verified chains as usual.
func requireServerID(settings *tls.Config, pattern string) {
	given := settings.Clone()
	settings.InsecureSkipVerify = true
	settings.VerifyPeerCertificate = nil
	settings.VerifyConnection = func(state tls.ConnectionState) (err error) {
		state.VerifiedChains, err = verifyChain(state.PeerCertificates, given)
		if err == nil {
			err = verifyServerID(state.PeerCertificates[0], pattern)
		}
		if err == nil && given.VerifyPeerCertificate != nil {
			raw := convertAll(state.PeerCertificates, func(certificate *x509.Certificate) []byte { return certificate.Raw })
			err = given.VerifyPeerCertificate(raw, state.VerifiedChains)
		}
		if err == nil && given.VerifyConnection != nil {
			err = given.VerifyConnection(state)
		}
		return err
	}
}

func verifyChain(chain []*x509.Certificate, settings *tls.Config) ([][]*x509.Certificate, error) {
	options := x509.VerifyOptions{Roots: settings.RootCAs, Intermediates: x509.NewCertPool()}
	if settings.Time != nil {
		options.CurrentTime = settings.Time()
	}
	for _, certificate := range chain[1:] {
		options.Intermediates.AddCert(certificate)
	}
	return chain[0].Verify(options)
}

// verifyServerID accepts the certificate of a workload whose only URI matches the pattern.
func verifyServerID(own *x509.Certificate, pattern string) error {
	if own.IsCA || own.KeyUsage&(x509.KeyUsageCertSign|x509.KeyUsageCRLSign) != 0 {
		return invalid("endpoint", "%s: it is that of an authority", wrongServerID)
	}
	if len(own.URIs) != 1 {
		return invalid("endpoint", "%s %s: it has %d URIs instead of one", wrongServerID, pattern, len(own.URIs))
	}
	// A * stands for at least one character.
	if matches, _ := path.Match(strings.Replace(pattern, "*", "?*", 1), own.URIs[0].String()); !matches {
		return invalid("endpoint", "%s %s: it is for %s", wrongServerID, pattern, own.URIs[0])
	}
	return nil
}
