package meshstore_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	. "meshstore/internal/testcluster"
)

// manualProgram runs the examples sequentially, each with ctx and client.
const manualProgram = `package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"time"

	"meshstore"
	pb "meshstore/meshstorev1"
	"meshstore/storage"
)

func main() {
	ctx, logger := context.Background(), log.New(io.Discard, "", 0)
	config, _ := meshstore.ConfigFromEnv()
	client, err := meshstore.ConnectConfig(ctx, config)
	if err != nil {
		log.Fatal(err)
	}
	for number, example := range []func() error{%s} {
		if err := example(); err != nil {
			log.Fatal("example ", number+1, ": ", err)
		}
	}
}
`

// The examples of the manual and the README are compiled and run, and print what their comments "prints:" say.
func TestTheExamplesOfTheManual(t *testing.T) {
	cluster, client := single(t)
	secure := Start(t, Options{TLS: true})
	ApplyMesh(t, client, MeshSpec("geant", []string{"de1.de", "nl1.nl"}, Route("de1.de", "nl1.nl", 1)))
	Must(client.Join(Context(t), "geant", "nl1.nl"))(t)
	addresses := strings.NewReplacer(
		"127.0.0.1:7401", cluster.Address(1), `"node-1:7401", "node-2:7401"`, fmt.Sprintf("%q", secure.Address(1)),
		`"tls/`, `"`+secure.Dir+"/tls/",
	)

	var functions, want string
	for _, page := range []string{"README.md", "../../docs/guides/go.md"} {
		examples := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(string(Must(os.ReadFile(page))(t)), -1)
		Equal(t, len(examples) > 0, true)
		for _, example := range examples {
			functions += "\nfunc() error {\n" + addresses.Replace(example[1]) + "return nil\n},"
			for _, printed := range regexp.MustCompile(`// prints: (.*)`).FindAllStringSubmatch(example[1], -1) {
				want += printed[1] + "\n"
			}
		}
	}
	source := filepath.Join(t.TempDir(), "main.go")
	Check(t, os.WriteFile(source, []byte(fmt.Sprintf(manualProgram, functions+"\n")), 0o600))
	Equal(t, cluster.RunProgram(Build(t, source)), want)
}
