package storage

import (
	"fmt"
	"reflect"
	"strings"

	"meshstore"
)

// TypeMeshstore is the only Type of a Config.
const TypeMeshstore = "meshstore"

// Config specifies the cluster to connect to, and this application's identity in it.
type Config struct {
	// Type must be "meshstore" or empty.
	Type string
	// Meshstore has the addresses, deadlines and credentials.
	Meshstore meshstore.Config
	// Node is the name of the topology node that this application runs as, for GetLocalIdentity and GetMeshInfo. It defaults to the
	// topology node that the first endpoint represents, if any.
	Node string
	// LogGroup names the log of AppendLog. Programs with the same group share one log. Default: Node, or else "default".
	LogGroup string
	// Transactions has the timeout and the isolation of transactions. Default: 30 s, serializable.
	Transactions meshstore.TxOptions

	// err is the error found by ConfigFromGlobal, which NewStorage returns.
	err error
}

// ConfigFromConnectionString parses a string like meshstore://node-1,node-2/?deadline=5s; see meshstore.ParseConfig. For TLS set
// the fields of Meshstore afterwards.
func ConfigFromConnectionString(connectionString string) (Config, error) {
	settings, err := meshstore.ParseConfig(connectionString)
	if err != nil {
		return Config{}, err
	}
	return Config{Type: TypeMeshstore, Meshstore: settings}, nil
}

// GlobalConfig is the configuration of a whole program. Get returns "" for a key that is not set.
type GlobalConfig interface {
	Get(key string) string
}

// ConfigFromGlobal reads the keys below. Unset keys, or all keys if global is nil, fall back to the environment, as with
// meshstore.ConfigFromEnv. NewStorage reports invalid values.
//
//	storage.type                  "meshstore"
//	storage.endpoints             a connection string, or addresses with commas between them
//	storage.ca                    the file with the certificate of the cluster's CA
//	storage.cert, storage.key     the files with the program's certificate and key
//	storage.server_id             the SPIFFE ID that nodes must have
//	storage.token_file            the file with the program's token
//	storage.node                  Config.Node
//	storage.log_group             Config.LogGroup
func ConfigFromGlobal(global GlobalConfig) Config {
	config := Config{Type: TypeMeshstore}
	config.Meshstore, config.err = meshstore.ConfigFromEnv()
	if isNil(global) {
		return config
	}
	settings := &config.Meshstore
	if endpoints := global.Get("storage.endpoints"); endpoints != "" {
		environment := *settings
		*settings, config.err = meshstore.ParseConfig(endpoints)
		settings.CAFile, settings.CertFile, settings.KeyFile = environment.CAFile, environment.CertFile, environment.KeyFile
		settings.Token, settings.TokenFile = environment.Token, environment.TokenFile
		settings.ServerID = environment.ServerID
	}
	for key, setting := range map[string]*string{
		"storage.type":       &config.Type,
		"storage.ca":         &settings.CAFile,
		"storage.cert":       &settings.CertFile,
		"storage.key":        &settings.KeyFile,
		"storage.token_file": &settings.TokenFile,
		"storage.server_id":  &settings.ServerID,
		"storage.node":       &config.Node,
		"storage.log_group":  &config.LogGroup,
	} {
		if value := global.Get(key); value != "" {
			*setting = value
		}
	}
	if settings.TokenFile != "" {
		settings.Token = ""
	}
	return config
}

func (c Config) check() error {
	if c.Type != "" && !strings.EqualFold(c.Type, TypeMeshstore) {
		return invalid("Type", "unsupported storage type: %s; set it to %q, and name the nodes in Config.Meshstore", c.Type, TypeMeshstore)
	}
	return c.err
}

func (c Config) logGroup() string {
	switch {
	case c.LogGroup != "":
		return c.LogGroup
	case c.Node != "":
		return c.Node
	}
	return "default"
}

func invalid(field, format string, arguments ...any) error {
	return &meshstore.Error{Kind: meshstore.ErrInvalidArgument, Field: field, Message: fmt.Sprintf(format, arguments...)}
}

// isNil also recognises a nil pointer inside an interface.
func isNil(value any) bool {
	reflected := reflect.ValueOf(value)
	return value == nil || reflected.Kind() == reflect.Pointer && reflected.IsNil()
}
