package app

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"

	"github.com/mattn/go-isatty"
	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

func newPull() *cobra.Command {
	var c functionsClient
	cmd := &cobra.Command{
		Use:   "pull",
		Short: "Print the configuration of an application as YAML",
		Long:  "Print the configuration of an application as YAML, without defaults and secrets.\n\n" + client.CredentialsHelp,
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			config, _, err := c.fetchConfig(cmd.Context())
			if err != nil {
				return err
			}
			return writeConfigYAML(cmd.OutOrStdout(), config)
		},
	}
	c.AddAppFlags(cmd)
	return cmd
}

// ErrorStatusAnnotation marks a command that exits with status 2 for any error other than
// client.ErrReported, because status 1 is one of its results.
const ErrorStatusAnnotation = "exit-2-on-error"

func newDiff() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "diff [FILE]",
		Short: "Show how the project or a configuration file differs from an application",
		Long: `Make a dry run of "trellis deploy", or with FILE of "trellis apply". Show the
changes, the access of a guest and a new user, and the stored entities that
violate the new settings. The exit status is 0 if there are no changes, 1 if there
are some, and 2 after an error or if the deployment would fail.`,
		Args:        cobra.MaximumNArgs(1),
		Annotations: map[string]string{ErrorStatusAnnotation: "true"},
	}
	prune := cmd.Flags().Bool("prune", false, "include the changes that --prune would make")
	return newFunctionsCommand(cmd, func(c *functionsClient, args []string) (err error) {
		d := newDeployment(cmd, c)
		d.prune = *prune
		if len(args) == 0 {
			err = d.addProject(c.Project, true)
		} else {
			err = d.addConfigFile(args[0])
		}
		if err != nil {
			return err
		}
		return d.diff(cmd.Context())
	})
}

func newApply() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "apply FILE",
		Short: "Make an application match a configuration file",
		Long: `Deploy only the settings in a configuration file, and wait until they are active.
They take effect completely or not at all. A change that is destructive or makes
entities invalid needs --yes, and one that widens access needs --allow-widening.
On a terminal, the command asks for each instead.`,
		Args: cobra.ExactArgs(1),
	}
	options := addDeployFlags(cmd)
	return newFunctionsCommand(cmd, func(c *functionsClient, args []string) error {
		d := newDeployment(cmd, c)
		d.deployOptions, d.confirm = *options, confirmationPrompt(cmd)
		if err := d.addConfigFile(args[0]); err != nil {
			return err
		}
		return d.run(cmd.Context())
	})
}

// fetchConfig returns the application's configuration and its ETag header.
func (c *functionsClient) fetchConfig(ctx context.Context) (config json.RawMessage, etag string, err error) {
	var body struct {
		Data json.RawMessage
		ETag string
	}
	err = c.Exchange(ctx, client.RequestTimeout, http.MethodGet, c.AppPath("/config"), nil, &body)
	return body.Data, `"` + body.ETag + `"`, err
}

// confirmationPrompt returns a function that asks the user a question, and reports whether the
// answer is yes. It returns nil if the standard input is not a terminal.
func confirmationPrompt(cmd *cobra.Command) func(question string) bool {
	in, ok := cmd.InOrStdin().(*os.File)
	if !ok || !isatty.IsTerminal(in.Fd()) {
		return nil
	}
	return func(question string) bool {
		fmt.Fprint(cmd.ErrOrStderr(), question, " [y/N] ")
		// A read of a terminal cannot be interrupted, so the reader may run until the process exits.
		input := make(chan string, 1)
		go func() {
			line, _ := bufio.NewReader(in).ReadString('\n') // A read error counts as "no".
			input <- line
		}()
		select {
		case line := <-input:
			return slices.Contains([]string{"y", "yes"}, strings.ToLower(strings.TrimSpace(line)))
		case <-cmd.Context().Done():
			return false
		}
	}
}
