package meshstore

import (
	"crypto/tls"
	"math"
	"net"
	"net/url"
	"os"
	"strconv"
	"strings"
	"time"

	pb "meshstore/meshstorev1"
)

const (
	scheme            = "meshstore://"
	defaultPort       = "7401"
	defaultEndpoints  = "127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403"
	defaultDeadline   = 10 * time.Second
	maxDeadline       = 5 * time.Minute
	defaultSessionTTL = time.Minute
	defaultMaxAge     = 5 * time.Second
	maxConnections    = 64
)

// Config holds the settings of a Client. Only Endpoints is required. Files are reloaded when they change.
type Config struct {
	// Endpoints are the client addresses of nodes, as host:port. One is enough to discover the others. List several so that the
	// client can start while one is down.
	Endpoints []string
	// Deadline is the timeout of each call, including retries, from 1 ms to 5 minutes. A context can only shorten it. Default: 10
	// s.
	Deadline time.Duration
	// Read is the read consistency mode. Default: Linearizable.
	Read ReadMode

	// CAFile is the path of the cluster's PEM-encoded CA certificate. Setting it enables TLS.
	CAFile string
	// CertFile and KeyFile are the paths of the PEM-encoded client certificate and private key. They require TLS.
	CertFile, KeyFile string
	// ServerID is the SPIFFE ID that nodes must present. It replaces hostname verification. A single * matches all or part of a
	// path segment: spiffe://prod/meshstore/node/*. It requires CAFile.
	ServerID string
	// TLS enables TLS with a custom configuration. The files above are added to a copy of it.
	TLS *tls.Config
	// Token authenticates the client. Alternatively, TokenFile is the path of a file that contains it. Both require TLS.
	Token, TokenFile string

	// SessionTTL is how long the store keeps the session of a client that has gone silent, from 1 s to 24 h. Default: 1 minute.
	SessionTTL time.Duration
	// DisableExactlyOnce sends writes without a session. A write whose response is lost then fails with ErrUnknownOutcome.
	DisableExactlyOnce bool
	// Connections is the number of connections for calls to each node, from 1 to 64. Default: 1.
	Connections int
	// DisableStreaming makes every call an ordinary gRPC call, for proxies that need that. By default small calls share a stream.
	DisableStreaming bool
}

// ReadMode specifies how fresh the data of a read or a watch must be. The zero value is Linearizable.
type ReadMode struct {
	stale, atLeast bool
	maxAge         time.Duration
	revision       uint64
}

// Linearizable reads show every write that was acknowledged before they began. They go to the leader.
func Linearizable() ReadMode { return ReadMode{} }

// Stale reads show data that is at most maxAge old. They go to the nearest node that is fresh enough.
func Stale(maxAge time.Duration) ReadMode { return ReadMode{stale: true, maxAge: maxAge} }

// AtLeast reads show at least this revision, such as that of your last write. They go to the nearest node.
func AtLeast(revision uint64) ReadMode { return ReadMode{atLeast: true, revision: revision} }

// options returns nil for a linearizable read, which is the default of the nodes.
func (m ReadMode) options() (*pb.ReadOptions, error) {
	switch {
	case m.stale:
		maxAge, err := toMillis("maximum age", m.maxAge)
		return &pb.ReadOptions{Mode: &pb.ReadOptions_StaleMaxAgeMs{StaleMaxAgeMs: maxAge}}, err
	case m.atLeast:
		return &pb.ReadOptions{Mode: &pb.ReadOptions_AtLeastRevision{AtLeastRevision: m.revision}}, nil
	}
	return nil, nil
}

// ConfigFromEnv reads the same environment variables as the CLI: MESHSTORE_ENDPOINTS (as for ParseConfig; by default ports 7401 to
// 7403 on localhost), MESHSTORE_CA, MESHSTORE_CERT, MESHSTORE_KEY, MESHSTORE_SERVER_ID, and MESHSTORE_TOKEN_FILE or else
// MESHSTORE_TOKEN.
func ConfigFromEnv() (Config, error) {
	config, err := ParseConfig(orDefault(os.Getenv("MESHSTORE_ENDPOINTS"), defaultEndpoints))
	config.CAFile = os.Getenv("MESHSTORE_CA")
	config.CertFile = os.Getenv("MESHSTORE_CERT")
	config.KeyFile = os.Getenv("MESHSTORE_KEY")
	config.ServerID = os.Getenv("MESHSTORE_SERVER_ID")
	config.TokenFile = os.Getenv("MESHSTORE_TOKEN_FILE")
	if config.TokenFile == "" {
		config.Token = os.Getenv("MESHSTORE_TOKEN")
	}
	return config, err
}

// ParseConfig parses a comma-separated list of addresses, or a connection string:
//
//	meshstore://HOST[:PORT][,HOST[:PORT]...][/][?PARAMETER=VALUE[&...]]
//
// The parameters are read (linearizable, stale, at_least), max_age (with read=stale), revision (with read=at_least), deadline,
// session_ttl, exactly_once, connections and streaming. Durations are written like 500ms, 5s, 2m, 1h or 1d. A parameter that is
// unknown, given twice or in conflict with another is an ErrInvalidArgument.
func ParseConfig(text string) (Config, error) {
	// The text is not quoted in this error, since it may be meant for another database, and hold a password.
	if strings.Contains(text, "@") || !strings.HasPrefix(text, scheme) && !isAddressList(text) {
		return Config{}, invalid("connection string", "must begin with %s and have no user name, like %shost1,host2/?read=stale",
			scheme, scheme)
	}
	hosts, query, _ := strings.Cut(strings.TrimPrefix(text, scheme), "?")
	var config Config
	for _, host := range strings.Split(strings.TrimSuffix(hosts, "/"), ",") {
		if host == "" {
			return Config{}, invalid("connection string", "must not contain an empty host")
		}
		if !strings.Contains(host[strings.LastIndex(host, "]")+1:], ":") {
			host += ":" + defaultPort
		}
		config.Endpoints = append(config.Endpoints, host)
	}
	if err := config.setParameters(query); err != nil {
		return Config{}, err
	}
	return config, nil
}

func isAddressList(text string) bool {
	withoutSchemes := strings.NewReplacer("http://", "", "https://", "").Replace(text)
	return !strings.Contains(withoutSchemes, "://") && !strings.ContainsAny(text, "=?")
}

func (c *Config) setParameters(query string) error {
	given := map[string]string{}
	maxAge, revision := defaultMaxAge, uint64(0)
	for _, part := range strings.FieldsFunc(query, func(r rune) bool { return r == '&' }) {
		name, value, found := strings.Cut(part, "=")
		if !found {
			return invalid("connection string", "write %q as NAME=VALUE", part)
		}
		if _, twice := given[name]; twice {
			return invalidParameter(name, "must be given only once")
		}
		given[name] = value

		var err error
		switch name {
		case "read":
			if value != "linearizable" && value != "stale" && value != "at_least" {
				err = invalidParameter(name, "must be linearizable, stale or at_least, is %q", value)
			}
		case "max_age":
			maxAge, err = parseDuration(name, value, 0)
		case "revision":
			revision, err = parseNumber(name, value, 0, math.MaxUint64)
		case "deadline":
			c.Deadline, err = parseDuration(name, value, time.Millisecond)
		case "session_ttl":
			c.SessionTTL, err = parseDuration(name, value, time.Second)
		case "exactly_once":
			c.DisableExactlyOnce, err = isSwitchedOff(name, value)
		case "streaming":
			c.DisableStreaming, err = isSwitchedOff(name, value)
		case "connections":
			var connections uint64
			connections, err = parseNumber(name, value, 1, maxConnections)
			c.Connections = int(connections)
		default:
			err = invalidParameter(name, "is unknown; the parameters are read, max_age, revision, deadline, session_ttl, "+
				"exactly_once, connections, streaming")
		}
		if err != nil {
			return err
		}
	}

	switch read := given["read"]; {
	case given["max_age"] != "" && read != "stale":
		return invalidParameter("max_age", "can only be used with read=stale")
	case given["revision"] != "" && read != "at_least":
		return invalidParameter("revision", "can only be used with read=at_least")
	case given["revision"] == "" && read == "at_least":
		return invalidParameter("read", "at_least also needs revision=REVISION")
	case read == "stale":
		c.Read = Stale(maxAge)
	case read == "at_least":
		c.Read = AtLeast(revision)
	}
	return nil
}

func invalidParameter(name, format string, arguments ...any) error {
	return invalid("connection parameter "+name, format, arguments...)
}

var timeUnits = map[string]time.Duration{
	"ms": time.Millisecond, "s": time.Second, "m": time.Minute, "h": time.Hour, "d": 24 * time.Hour, "w": 7 * 24 * time.Hour,
}

func parseDuration(name, text string, least time.Duration) (time.Duration, error) {
	unitName := strings.TrimLeft(text, "0123456789")
	unit, known := timeUnits[unitName]
	number, err := strconv.ParseInt(strings.TrimSuffix(text, unitName), 10, 64)
	if !known || err != nil || number > math.MaxInt64/int64(unit) {
		return 0, invalidParameter(name, "must be a time like 500ms, 5s, 2m, 1h or 30d, is %q", text)
	}
	duration := time.Duration(number) * unit
	if duration < least {
		return 0, invalidParameter(name, "must be at least %v, is %s", least, text)
	}
	return duration, nil
}

func parseNumber(name, text string, least, most uint64) (uint64, error) {
	number, err := strconv.ParseUint(text, 10, 64)
	if err != nil || number < least || number > most {
		return 0, invalidParameter(name, "must be a number from %d to %d, is %q", least, most, text)
	}
	return number, nil
}

func isSwitchedOff(name, text string) (bool, error) {
	if text != "true" && text != "false" {
		return false, invalidParameter(name, "must be true or false, is %q", text)
	}
	return text == "false", nil
}

// resolved checks the settings, and returns them with defaults filled in.
func (c Config) resolved() (Config, error) {
	c.Deadline = orDefault(c.Deadline, defaultDeadline)
	c.SessionTTL = orDefault(c.SessionTTL, defaultSessionTTL)
	c.Connections = orDefault(c.Connections, 1)
	c.TLS = c.TLS.Clone()
	switch {
	case len(c.Endpoints) == 0:
		return c, invalid("endpoints", "at least one is needed, like 127.0.0.1:7401")
	case c.SessionTTL < time.Second || c.SessionTTL > 24*time.Hour:
		return c, invalid("session TTL", "must be from 1s to 24h, is %v", c.SessionTTL)
	case c.Connections < 1 || c.Connections > maxConnections:
		return c, invalid("connections", "must be from 1 to %d, is %d", maxConnections, c.Connections)
	}
	_, readErr := c.Read.options()
	return c, firstError(checkDeadline(c.Deadline), readErr, c.checkSecurity())
}

func checkDeadline(deadline time.Duration) error {
	if deadline < time.Millisecond || deadline > maxDeadline {
		return invalid("deadline", "must be from 1ms to %v, is %v", maxDeadline, deadline)
	}
	return nil
}

// normalizeAddress reduces an address, which may be written as a URL, to host:port.
func normalizeAddress(address string, withTLS bool) (string, error) {
	authority := strings.TrimSpace(address)
	switch {
	case withTLS && strings.HasPrefix(authority, "http://"):
		return "", invalid("endpoint", "%q must begin with https:// or with the host, since this client speaks TLS", address)
	case !withTLS && strings.HasPrefix(authority, "https://"):
		return "", invalid("endpoint", "%q is for TLS; also set CAFile", address)
	}
	authority = strings.TrimSuffix(strings.TrimPrefix(strings.TrimPrefix(authority, "http://"), "https://"), "/")
	host, port, splitErr := net.SplitHostPort(authority)
	number, portErr := strconv.ParseUint(port, 10, 16)
	parsed, parseErr := url.Parse("//" + authority)
	if splitErr != nil || portErr != nil || parseErr != nil || host == "" || number == 0 || parsed.Host != authority {
		return "", invalid("endpoint", "%q must be host:port, like 127.0.0.1:7401", address)
	}
	return strings.ToLower(authority), nil
}
