package meshstore_test

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"meshstore"
	. "meshstore/internal/testcluster"
)

func TestConnectionStrings(t *testing.T) {
	one := []string{"a:7401"}
	for text, want := range map[string]meshstore.Config{
		"meshstore://a":                           {Endpoints: one},
		"meshstore://a/?":                         {Endpoints: one},
		"meshstore://a?read=linearizable":         {Endpoints: one},
		"meshstore://a,b:1,[::1],[::1]:2/":        {Endpoints: []string{"a:7401", "b:1", "[::1]:7401", "[::1]:2"}},
		"a:7401,http://b:2":                       {Endpoints: []string{"a:7401", "http://b:2"}},
		"meshstore://a/?read=stale":               {Endpoints: one, Read: meshstore.Stale(5 * time.Second)},
		"meshstore://a/?max_age=1w&read=stale":    {Endpoints: one, Read: meshstore.Stale(7 * 24 * time.Hour)},
		"meshstore://a/?read=at_least&revision=9": {Endpoints: one, Read: meshstore.AtLeast(9)},
		"meshstore://a/?deadline=500ms&session_ttl=2m&exactly_once=false&connections=3&streaming=false": {
			Endpoints: one, Deadline: 500 * time.Millisecond, SessionTTL: 2 * time.Minute, DisableExactlyOnce: true,
			Connections: 3, DisableStreaming: true,
		},
	} {
		Equal(t, Must(meshstore.ParseConfig(text))(t), want)
	}
}

func TestMistakesInConnectionStringsAreNamed(t *testing.T) {
	for text, part := range map[string]string{
		"":                                           "empty host",
		"postgres://a/":                              "must begin with meshstore://",
		"meshstore://user:secret@a/":                 "no user name",
		"host=a password=secret":                     "must begin with meshstore://",
		"meshstore:///":                              "empty host",
		"meshstore://a,,b/":                          "empty host",
		"meshstore://a/?raed=stale":                  "raed",
		"meshstore://a/?read=fresh":                  "linearizable, stale or at_least",
		"meshstore://a/?read=at_least":               "revision=REVISION",
		"meshstore://a/?max_age=5s":                  "only be used with read=stale",
		"meshstore://a/?read=stale&revision=5":       "only be used with read=at_least",
		"meshstore://a/?read=stale&max_age=5":        "a time like",
		"meshstore://a/?deadline=99999999999999999w": "a time like",
		"meshstore://a/?deadline=0s":                 "at least 1ms",
		"meshstore://a/?deadline":                    "NAME=VALUE",
		"meshstore://a/?deadline=1s&deadline=2s":     "only once",
		"meshstore://a/?exactly_once=yes":            "true or false",
		"meshstore://a/?connections=-1":              "must be a number",
		"meshstore://a/?connections=0":               "from 1 to 64",
	} {
		_, err := meshstore.ParseConfig(text)
		Fails(t, err, meshstore.ErrInvalidArgument, part)
		Equal(t, strings.Contains(err.Error(), "secret"), false)
	}
}

func TestWrongSettingsAreRefusedBeforeConnecting(t *testing.T) {
	nobody := []string{FreeAddress(t)}
	for part, config := range map[string]meshstore.Config{
		"at least one":       {},
		"host:port":          {Endpoints: []string{"a"}},
		`"a:0" must be`:      {Endpoints: []string{"a:0"}},
		`"a b:1" must be`:    {Endpoints: []string{"a b:1"}},
		"is for TLS":         {Endpoints: []string{"https://" + nobody[0]}},
		"invalid deadline":   {Endpoints: nobody, Deadline: time.Hour},
		"session TTL":        {Endpoints: nobody, SessionTTL: time.Millisecond},
		"connections":        {Endpoints: nobody, Connections: 65},
		"maximum age":        {Endpoints: nobody, Read: meshstore.Stale(-1)},
		"plain text":         {Endpoints: nobody, Token: "mst_1"},
		"also set CAFile":    {Endpoints: nobody, CertFile: "a.crt", KeyFile: "a.key"},
		"no such file":       {Endpoints: nobody, CAFile: "missing.crt"},
		"certificate in PEM": {Endpoints: nobody, CAFile: "go.mod"},
	} {
		Fails(t, ErrorOf(meshstore.ConnectConfig(context.Background(), config)), meshstore.ErrInvalidArgument, part)
	}
}

func TestConnectNamesTheNodesThatDoNotRespond(t *testing.T) {
	t.Parallel()
	nobody := FreeAddress(t)
	unreachable := ErrorOf(meshstore.Connect(Context(t), "meshstore://"+nobody+"?deadline=300ms"))
	Fails(t, unreachable, meshstore.ErrUnavailable, nobody)
	Equal(t, meshstore.CauseOf(unreachable), meshstore.CauseUnreachable)
}

func TestConfigFromEnv(t *testing.T) {
	for name, value := range map[string]string{"ENDPOINTS": "a:1,b:2", "CA": "ca", "CERT": "cert", "KEY": "key", "TOKEN": "t", "TOKEN_FILE": ""} {
		t.Setenv("MESHSTORE_"+name, value)
	}
	want := meshstore.Config{Endpoints: []string{"a:1", "b:2"}, CAFile: "ca", CertFile: "cert", KeyFile: "key", Token: "t"}
	Equal(t, Must(meshstore.ConfigFromEnv())(t), want)
	t.Setenv("MESHSTORE_TOKEN_FILE", "file")
	want.Token, want.TokenFile = "", "file"
	Equal(t, Must(meshstore.ConfigFromEnv())(t), want)
}

func TestACallThatNoAddressKnowsFailsBeforeItsDeadline(t *testing.T) {
	t.Parallel()
	listener := Must(net.Listen("tcp", FreeAddress(t)))(t)
	server := grpc.NewServer()
	go func() { _ = server.Serve(listener) }()
	defer server.Stop()
	client := Must(meshstore.NewClient(meshstore.Config{Endpoints: []string{listener.Addr().String()}}))(t)
	defer client.Close()

	for _, err := range []error{ErrorOf(client.State().Get(Context(t), "k")), ErrorOf(client.Mailbox("a").Receive(Context(t)))} {
		Fails(t, err, meshstore.ErrUnavailable)
		Equal(t, meshstore.CauseOf(err), meshstore.CauseUnknownCall)
	}
}
