package harness

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
)

// RunTool runs a client subcommand of the given binary against the node at addr.
func RunTool(ctx context.Context, binary, password, addr string, args ...string) error {
	_, err := ToolOutput(ctx, binary, []string{"TRELLIS_SUPERUSER_PASSWORD=" + password, "TRELLIS_URL=http://" + addr}, args...)
	return err
}

// ToolOutput runs a subcommand of the given binary with additional environment variables, and
// returns its standard output.
func ToolOutput(ctx context.Context, binary string, env []string, args ...string) ([]byte, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, binary, args...)
	cmd.Env = append(os.Environ(), env...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("trellis %s: %w: %.1500s", args[0], err, stderr.Bytes())
	}
	return out, nil
}
