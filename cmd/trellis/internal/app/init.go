package app

import (
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

//go:embed starter
var starterFiles embed.FS

// agentsText is the content of a new project's AGENTS.md. It is not one of the [starterFiles],
// because a directory that already has that file can still become a project.
//
//go:embed starter-agents.md
var agentsText string

// ignoredFiles lists the patterns that a project's .gitignore must have. The last one is the
// default data directory of "trellis serve".
var ignoredFiles = []string{client.DevDir + "/", client.LocalSecretsFile, "node_modules/", "trellis.d.ts", "trellis-client.d.ts", "trellis-data/"}

func newInit() *cobra.Command {
	return &cobra.Command{
		Use:   "init [DIR]",
		Short: "Create a project",
		Long: `Create a small project in DIR or in the working directory: trellis.yaml, a
function and a web page. If one of these exists, the command changes nothing.
It adds its patterns to an existing .gitignore, and writes instructions for
coding assistants to AGENTS.md unless that file exists.`,
		Args: cobra.MaximumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			dir := append(args, ".")[0]
			if err := initProject(dir); err != nil {
				return err
			}
			if dir == "." {
				dir = "this directory"
			}
			fmt.Fprintf(cmd.OutOrStdout(), "Created a project in %s. To start it, run \"trellis dev\" there.\n", dir)
			return nil
		},
	}
}

func initProject(dir string) error {
	// Existing directories also conflict, because their files would be deployed with the new ones.
	for _, name := range []string{client.ProjectFileName, "functions", "public", appTypesFile} {
		if _, err := os.Lstat(filepath.Join(dir, name)); err == nil {
			return fmt.Errorf(`%s already exists, so nothing was changed; use a new directory, as in "trellis init backend"`, filepath.Join(dir, name))
		}
	}
	files, err := fs.Sub(starterFiles, "starter")
	if err == nil {
		err = os.CopyFS(dir, files)
	}
	if err != nil {
		return err
	}
	p := &client.Project{Dir: dir}
	settings, err := projectSettings(p, client.LocalEnvironment, false)
	if err != nil {
		return err
	}
	return errors.Join(extendGitignore(p.Path(".gitignore")), writeAgentsFile(p.Path("AGENTS.md")),
		writeAppTypes(p, settings), writeFunctionTypes(p, p.FunctionsDir()))
}

// writeAgentsFile writes [agentsText] to path, unless a file exists there.
func writeAgentsFile(path string) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o666)
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	if err != nil {
		return err
	}
	_, err = f.WriteString(agentsText)
	return errors.Join(err, f.Close())
}

// extendGitignore appends the missing [ignoredFiles] to the file at path, which need not exist.
func extendGitignore(path string) error {
	old, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var text strings.Builder
	if len(old) > 0 && old[len(old)-1] != '\n' {
		text.WriteByte('\n')
	}
	lines := strings.Split(string(old), "\n")
	for _, pattern := range ignoredFiles {
		if !slices.Contains(lines, pattern) {
			text.WriteString(pattern + "\n")
		}
	}
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o666)
	if err != nil {
		return err
	}
	_, err = f.WriteString(text.String())
	return errors.Join(err, f.Close())
}
