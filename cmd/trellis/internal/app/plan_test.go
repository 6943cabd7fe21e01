package app

import (
	"testing"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

func TestOnlyLoopbackServerIsLocal(t *testing.T) {
	t.Chdir(t.TempDir())
	writeFile(t, client.ProjectFileName, "version: 1\naccess: open\ncollections:\n  listings:\n    schema: {title: '${env:LOCAL_TITLE}'}\n")
	writeFile(t, client.LocalSecretsFile, "LOCAL_TITLE=draft")
	for address, want := range map[string]bool{"http://localhost:8080": true, "https://api.example.org": false} {
		d := newDeployment(nil, new(functionsClient))
		d.URL, d.Env = address, client.LocalEnvironment
		if err := d.addProject(&client.Project{Dir: "."}, false); d.create != want || (err == nil) != want {
			t.Errorf("%s: got create = %t and error %v", address, d.create, err)
		}
	}
}
