package admin

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/spf13/cobra"
)

func TestRestoreReadsNodeSettingsFromConfigFlag(t *testing.T) {
	path := filepath.Join(t.TempDir(), "trellis.yaml")
	err := os.WriteFile(path, []byte("data-dir: from-file\nnode-id: n7\n"), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("TRELLIS_CONFIG", path+".missing")
	for want, args := range map[string][]string{"from-file": nil, "from-flag": {"--data-dir", "from-flag"}} {
		cmd := newRestore()
		cmd.RunE = func(*cobra.Command, []string) error { return nil }
		cmd.SetArgs(append(args, "--from", "-", "--config", path))
		if err := cmd.Execute(); err != nil {
			t.Fatal(err)
		}
		dir, name := cmd.Flag("data-dir").Value.String(), cmd.Flag("node-id").Value.String()
		if dir != want || name != "n7" {
			t.Errorf("directory is %q and node is %q, want %q and n7", dir, name, want)
		}
	}
}
