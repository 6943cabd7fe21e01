package app

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/mattn/go-isatty"
	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

// buildPollInterval is the interval at which "trellis apply" checks whether keys, references and
// sequences have been built.
const buildPollInterval = 200 * time.Millisecond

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
		Long: `Validate the project, and show the changes that "trellis deploy" would make. With
FILE, show the changes that "trellis apply" would make. The exit status is 0 if
there are none, 1 if there are changes, and 2 after an error.`,
		Args:        cobra.MaximumNArgs(1),
		Annotations: map[string]string{ErrorStatusAnnotation: "true"},
	}
	prune := cmd.Flags().Bool("prune", false, "include the changes that --prune would make")
	return newFunctionsCommand(cmd, func(c *functionsClient, args []string) (err error) {
		d := newDeployment(cmd, c)
		if d.prune = *prune; len(args) == 0 {
			err = d.addProject(c.Project, true)
		} else {
			d.settings, err = readConfigFile(args[0])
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
		Long: `Make an application match a configuration file, and wait until its keys, references
and sequences are built. A change that is destructive or makes entities invalid
must be confirmed.`,
		Args: cobra.ExactArgs(1),
	}
	options := addDeployFlags(cmd)
	return newFunctionsCommand(cmd, func(c *functionsClient, args []string) (err error) {
		d := newDeployment(cmd, c)
		d.deployOptions = *options
		if d.settings, err = readConfigFile(args[0]); err != nil {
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

func readConfigFile(name string) (*configFile, error) {
	text, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	return parseConfigFile(name, text, os.LookupEnv)
}

// confirm asks the user whether to apply destructive changes. It returns false if the standard
// input is not a terminal.
func confirm(cmd *cobra.Command) bool {
	if in, ok := cmd.InOrStdin().(*os.File); !ok || !isatty.IsTerminal(in.Fd()) {
		return false
	}
	fmt.Fprint(cmd.ErrOrStderr(), "Apply these changes, including the destructive ones? [y/N] ")
	// A read of a terminal cannot be interrupted, so the reader may run until the process exits.
	input := make(chan string, 1)
	go func() {
		line, _ := bufio.NewReader(cmd.InOrStdin()).ReadString('\n') // A read error counts as "no".
		input <- line
	}()
	select {
	case line := <-input:
		return slices.Contains([]string{"y", "yes"}, strings.ToLower(strings.TrimSpace(line)))
	case <-cmd.Context().Done():
		return false
	}
}

// waitForBuilds waits until the indexes and constraints of the file's collections are built. It
// returns an error if a unique key has duplicates, unless allowDuplicates is true.
func (c *functionsClient) waitForBuilds(cmd *cobra.Command, file *configFile, allowDuplicates bool) (err error) {
	var config struct{ Collections map[string]json.RawMessage }
	if err := json.Unmarshal(file.json, &config); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(config.Collections)) {
		examples, failed := c.waitForBuild(cmd, name)
		if failed != nil {
			return errors.Join(err, failed)
		}
		if len(examples) > 0 && !allowDuplicates {
			err = errors.Join(err, fmt.Errorf("a unique key of collection %s has duplicates, for example %s", name, strings.Join(examples, ", ")))
		}
	}
	return err
}

// waitForBuild waits until a collection is built, and returns the UUIDs of some entities that
// violate a unique key.
func (c *functionsClient) waitForBuild(cmd *cobra.Command, collection string) ([]string, error) {
	ctx, path := cmd.Context(), fmt.Sprintf("/%s/%s/%s", url.PathEscape(c.Org), url.PathEscape(c.App), url.PathEscape(collection))
	for waited := false; ; waited = true {
		type status struct {
			State    string
			Examples []string
		}
		var settings struct {
			Status  status
			Indexes []status
		}
		if err := c.Do(ctx, http.MethodGet, path+"/_settings", &settings); err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(append(settings.Indexes, settings.Status), func(s status) bool { return s.State == "building" }) {
			return settings.Status.Examples, nil
		}
		if !waited {
			fmt.Fprintf(cmd.ErrOrStderr(), "Waiting for collection %s to be indexed\n", collection)
		}
		if err := c.checkReindexing(ctx, path, collection); err != nil {
			return nil, err
		}
		select {
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-time.After(buildPollInterval):
		}
	}
}

// checkReindexing returns an error if the task that builds a collection has failed.
func (c *functionsClient) checkReindexing(ctx context.Context, path, collection string) error {
	resp, err := c.Send(ctx, http.MethodGet, path+"/_reindex", nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	var job struct{ Status string }
	if err = json.NewDecoder(resp.Body).Decode(&job); err == nil && job.Status == "FAILED" {
		err = fmt.Errorf("failed to index collection %s; see the tasks of the application", collection)
	}
	return err
}
