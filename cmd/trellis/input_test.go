package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
)

// execute runs a command line in this process and returns its output.
func execute(t *testing.T, args ...string) (string, error) {
	t.Helper()
	var out strings.Builder
	root := newRoot()
	root.SetArgs(args)
	root.SetOut(&out)
	root.SetErr(&out)
	err := root.ExecuteContext(t.Context())
	return out.String(), err
}

func TestEveryCommandRejectsUnknownArguments(t *testing.T) {
	var visit func(c *cobra.Command)
	visit = func(c *cobra.Command) {
		path := strings.Fields(c.CommandPath())[1:]
		for _, extra := range []string{"set replicas 5", "--no-such-flag", "-- set replicas"} {
			if out, err := execute(t, append(path, strings.Fields(extra)...)...); err == nil {
				t.Errorf("%s %s succeeded:\n%s", c.CommandPath(), extra, out)
			}
		}
		for _, sub := range c.Commands() {
			visit(sub)
		}
	}
	visit(newRoot())
	for _, line := range []string{"--help", "help", "help cluster drain", "cluster --help", "version", "--version", "completion bash --help", "__complete cl"} {
		if _, err := execute(t, strings.Fields(line)...); err != nil {
			t.Errorf("%s: %v", line, err)
		}
	}
}

func TestCommandsRejectInputWithoutEffect(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.MkdirAll("trellis-dev/node-3", 0o700); err != nil {
		t.Fatal(err)
	}
	for _, tc := range []struct{ variable, line, want string }{
		{"", "cluster", "missing command"},
		{"", "--version extra", "unknown command"},
		{"", "cluster scale replicas 5", `unknown command "scale"`},
		{"", "help cluster scale", "unknown help topic"},
		{"", "export --org a --app b -o - --collection=", "--collection must not be empty"},
		{"", "types --org a --app b --package p", "requires --lang go"},
		{"", "import --org a --app b --from mysql x", "--from"},
		{"", "import --org a --app b --url localhost:8080 x", "invalid --url or TRELLIS_URL: URL must"},
		{"", "dev --nodes 2", "has more nodes"},
		{"", "serve --cluster-advertise 0.0.0.0:8081", "--cluster-advertise must"},
		{"", "serve --base-url example.org", "invalid --base-url: URL must"},
		{"TRELLIS_ULR=http://example.org", "cluster status", "did you mean TRELLIS_URL?"},
		{"TRELLIS_DATADIR=x", "check", "did you mean TRELLIS_DATA_DIR?"},
		{"TRELLIS_DATA_DIR=from-environment", "check", "from-environment"},
		{"TRELLIS_CLIENT_SECRET=x", "types --org a --app b", "must be set together"},
		{"TRELLIS_TOKEN=x", "types --org a --app b --superuser root", "--superuser cannot be used"},
	} {
		t.Run(tc.line, func(t *testing.T) {
			if name, value, ok := strings.Cut(tc.variable, "="); ok {
				t.Setenv(name, value)
			}
			if _, err := execute(t, strings.Fields(tc.line)...); err == nil || !strings.Contains(err.Error(), tc.want) {
				t.Errorf("got %v, want %q", err, tc.want)
			}
		})
	}
	for _, file := range []string{"config: other.yaml", "zone: a\n---\nportal: false", "superuser-password: ' '"} {
		if _, err := loadSettings(t, file); err == nil {
			t.Errorf("%q was accepted", file)
		}
	}
}

func TestPartitionsMustNotExceedExistingCluster(t *testing.T) {
	dir := t.TempDir()
	for _, tc := range []struct{ file, want string }{{"partitions: 1", ""}, {"partitions: 2", "partitions must be at most 1"}, {"", ""}} {
		s, err := startConfigured(t, dir, tc.file)
		if (err == nil) != (tc.want == "") || err != nil && !strings.Contains(err.Error(), tc.want) {
			t.Errorf("%q: got %v, want %q", tc.file, err, tc.want)
		}
		if err := s.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// TestCommandsUseTheNodesEnvironment verifies that a command can locate and authenticate to a node
// using only the node's own environment variables, as it must under docker exec or kubectl exec.
func TestCommandsUseTheNodesEnvironment(t *testing.T) {
	s, dir := apitest.Start(t), t.TempDir()
	config := filepath.Join(dir, "trellis.yaml")
	for path, text := range map[string]string{
		config: "superuser-name: " + apitest.SuperuserName, filepath.Join(dir, server.PasswordFile): apitest.SuperuserPassword + "\n",
	} {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for name, value := range map[string]string{
		"HOME": "", "TRELLIS_CONFIG": config, "TRELLIS_DATA_DIR": dir, "TRELLIS_CLUSTER_ADDR": ":8081",
		"TRELLIS_HTTP_ADDR": "0.0.0.0" + strings.TrimPrefix(s.URL, "http://127.0.0.1"),
		"TRELLIS_PORT":      "tcp://10.0.0.1:80", "TRELLIS_NODES_SERVICE_HOST": "10.0.0.2",
	} {
		t.Setenv(name, value)
	}
	if out, err := execute(t, "cluster", "status"); err != nil || !strings.Contains(out, "nodes ready") {
		t.Errorf("%v\n%s", err, out)
	}
	if _, err := execute(t, "cluster", "status", "--url", s.URL); err == nil {
		t.Error("the generated password was sent to an explicit URL")
	}
}
