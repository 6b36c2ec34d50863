package meshstore

import (
	"context"
	"crypto/tls"
	"strings"
	"sync/atomic"
	"time"
)

const (
	reloadInterval = 2 * time.Second
	// gracePeriod is how long authentication failures are retried after the files change. A token may be half written, and nodes
	// need time to reload their own files.
	gracePeriod = 5 * time.Second
	// A new client reads unusable files again, since it may have started in the middle of a rotation.
	startRereads = 4
	startPause   = 50 * time.Millisecond
)

// credentials are the TLS settings and token that a connection is opened with. They are immutable; a rotation creates new ones.
type credentials struct {
	tls   *tls.Config
	token string
}

// credentialProvider keeps the credentials of a client up to date. It reads their files in the background, and immediately after an
// authentication failure. Content that cannot be used, such as a new certificate paired with the old key, leaves the previous
// credentials in use.
type credentialProvider struct {
	config  Config
	current atomic.Pointer[credentials]
	// changedAt is when a change of the files was last noticed.
	changedAt atomic.Pointer[time.Time]
	// reloads carries reload requests. Each is a channel that is closed once the files have been read. reloads is nil if there are
	// no files to reload.
	reloads chan chan struct{}
	// problem says why the files, as last read, cannot be used.
	problem atomic.Pointer[string]
	// files and pemInUse are owned by the reloading goroutine. pemInUse is the source of the current TLS settings.
	files    credentialFiles
	pemInUse [3]string
}

// startCredentialProvider reads the credentials, and reloads their files until life is cancelled.
func startCredentialProvider(life context.Context, config Config) (*credentialProvider, error) {
	files, err := openCredentialFiles(config)
	if err != nil {
		return nil, err
	}
	p := &credentialProvider{config: config, files: files}
	p.current.Store(&credentials{})
	err = p.update()
	if !files.mayChange() {
		return p, err
	}
	for rereads := 0; err != nil; rereads++ {
		if rereads == startRereads {
			return nil, err
		}
		time.Sleep(startPause)
		p.files.reread()
		err = p.update()
	}
	p.reloads = make(chan chan struct{})
	go p.follow(life)
	return p, nil
}

// isDueToRotation reports whether a rotation may have caused an attempt's error, so that a retry may succeed. A node checks
// credentials before it executes anything, so a refused attempt can always be repeated.
func (p *credentialProvider) isDueToRotation(ctx context.Context, err *Error, began time.Time) bool {
	if p.reloads == nil || err.Kind != ErrUnauthenticated && err.Field != "ca" {
		return false
	}
	// The file system may hang, or the client be closed.
	ctx, cancel := context.WithTimeout(ctx, gracePeriod)
	defer cancel()
	reloaded := make(chan struct{})
	select {
	case p.reloads <- reloaded:
	case <-ctx.Done():
	}
	select {
	case <-reloaded:
	case <-ctx.Done():
	}
	changedAt := p.changedAt.Load()
	return changedAt != nil && began.Before(changedAt.Add(gracePeriod))
}

// explain extends an authentication error with the reason why the client still uses its previous credentials, if it does.
func (p *credentialProvider) explain(refusal string) string {
	if problem := p.problem.Load(); problem != nil && *problem != "" {
		return refusal + "; the client's files have changed, but cannot be used: " + *problem
	}
	return refusal
}

func (p *credentialProvider) follow(life context.Context) {
	ticker := time.NewTicker(reloadInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			p.reload()
		case reloaded := <-p.reloads:
			p.reload()
			close(reloaded)
		case <-life.Done():
			return
		}
	}
}

func (p *credentialProvider) reload() {
	before := p.files
	if p.files.reread(); p.files != before {
		var problem string
		if err := p.update(); err != nil {
			problem = err.Error()
		} else if p.files.hasUnreadable() {
			problem = "one of them cannot be read"
		}
		p.problem.Store(&problem)
		now := time.Now()
		p.changedAt.Store(&now)
	}
}

// update applies whichever credentials are valid. Certificates and token are independent, so an error in one does not block the
// other.
func (p *credentialProvider) update() error {
	next := *p.current.Load()
	settings, tlsErr := p.config.tlsSettings(p.files)
	pem := [3]string{p.files.ca.content, p.files.cert.content, p.files.key.content}
	if tlsErr == nil && (next.tls == nil || pem != p.pemInUse) {
		p.pemInUse = pem
		next.tls = settings
	}
	token, tokenErr := p.token()
	if tokenErr == nil {
		next.token = token
	}
	if next != *p.current.Load() {
		p.current.Store(&next)
	}
	return firstError(tlsErr, tokenErr)
}

// token returns the configured token. Its errors never contain the token.
func (p *credentialProvider) token() (string, error) {
	token := p.config.Token
	if p.config.TokenFile != "" {
		token = p.files.token.content
	} else if token == "" {
		return "", nil
	}
	token = strings.TrimSpace(token)
	if token == "" || strings.IndexFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }) >= 0 {
		return "", invalid("token", "must be as it was given: printable characters without spaces")
	}
	return token, nil
}
