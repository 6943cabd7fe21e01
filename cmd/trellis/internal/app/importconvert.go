package app

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/cmd/internal/importer"
	"github.com/trellisdb/trellis/internal/buildinfo"
)

// converterName is the name of the program that converts data from PocketBase and Parse.
const converterName = "trellis-import"

// findConverter returns the path of trellis-import. It prefers the directory of the running program
// to PATH, because a program in that directory most likely has the same version.
func findConverter() (string, error) {
	if self, err := os.Executable(); err == nil {
		if path, err := exec.LookPath(filepath.Join(filepath.Dir(self), converterName)); err == nil {
			return path, nil
		}
	}
	path, err := exec.LookPath(converterName)
	if err != nil {
		return "", fmt.Errorf("importing from PocketBase or Parse requires the program %[1]s, which is neither next to trellis nor in PATH; "+
			`install the file of release %[2]s for your platform under the name %[1]s, or run "go install ./cmd/%[1]s" in a clone`,
			converterName, buildinfo.Version)
	}
	return path, nil
}

// convert runs trellis-import on the given files and loads its output into the spool. It succeeds
// only if the output is complete and the program exits with status 0.
func (im *importCommand) convert(ctx context.Context, files []string, spool *importer.Spool) (err error) {
	path, err := findConverter()
	if err != nil {
		return err
	}
	// The converter gets its own temporary directory, because it cannot delete its copy of a database
	// if it is killed.
	tempDir, err := os.MkdirTemp("", "trellis-import-")
	if err != nil {
		return fmt.Errorf("create temporary directory (check TMPDIR): %w", err)
	}
	defer func() { err = errors.Join(err, os.RemoveAll(tempDir)) }()

	childCtx, kill := context.WithCancel(ctx)
	defer kill()
	cmd := exec.CommandContext(childCtx, path, append([]string{"--from=" + im.from, "--users=" + im.users, "--"}, files...)...)
	// The converter needs none of the settings and credentials of trellis.
	cmd.Env = slices.DeleteFunc(os.Environ(), func(variable string) bool { return strings.HasPrefix(variable, "TRELLIS_") })
	cmd.Env = append(cmd.Env, "TMPDIR="+tempDir)
	var stderr strings.Builder
	cmd.Stderr = &stderr
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", converterName, err)
	}

	_, loadErr := spool.Load(stdout)
	// If the output has not ended, the converter is still running. Otherwise, its exit status and its
	// message explain the failure best.
	abandoned := loadErr != nil && !errors.Is(loadErr, importer.ErrTruncated)
	if abandoned {
		kill()
	}
	exitErr := cmd.Wait()
	switch {
	case ctx.Err() != nil:
		return ctx.Err()
	case exitErr != nil && !abandoned:
		return errors.New(strings.TrimSpace(fmt.Sprintf("%s failed (%v)\n%s", path, exitErr, &stderr)))
	case loadErr != nil:
		return fmt.Errorf("run %s: %w", path, loadErr)
	}
	return nil
}

// loadConversion loads a file that trellis-import wrote into the spool.
func (im *importCommand) loadConversion(f importer.File, spool *importer.Spool) error {
	in, err := f.Open()
	if err != nil {
		return err
	}
	defer in.Close()
	im.from, err = spool.Load(in)
	if err != nil {
		return fmt.Errorf("read %s: %w", f.Name, err)
	}
	return nil
}
