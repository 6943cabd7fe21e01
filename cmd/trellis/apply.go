package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/mattn/go-isatty"
	"github.com/spf13/cobra"
)

// buildPollInterval is the interval at which "trellis apply" checks whether keys, references and
// sequences have been built.
const buildPollInterval = 200 * time.Millisecond

// configClient reads and changes the configuration of an application.
type configClient struct {
	transferClient
	prune, yes, create bool
}

// configResult is the server's description of the effect of a configuration.
type configResult struct {
	Changes []struct {
		Path        string          `json:"path"`
		From        json.RawMessage `json:"from"`
		To          json.RawMessage `json:"to"`
		Destructive bool            `json:"destructive"`
	} `json:"changes"`
	Unmanaged []string `json:"unmanaged"`
	Warnings  []string `json:"warnings"`
}

func newPull() *cobra.Command {
	var c configClient
	cmd := &cobra.Command{
		Use:   "pull",
		Short: "Print the configuration of an application as YAML",
		Long:  "Print the configuration of an application as YAML, without defaults and secrets.\n\n" + credentialsHelp,
		Args:  cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			config, _, err := c.fetch(cmd.Context())
			if err != nil {
				return err
			}
			return writeConfigYAML(cmd.OutOrStdout(), config)
		},
	}
	c.addAppFlags(cmd)
	return cmd
}

// errorStatusAnnotation marks a command that exits with status 2 for any error other than
// errReported, because status 1 is one of its results.
const errorStatusAnnotation = "exit-2-on-error"

func newDiff() *cobra.Command {
	var c configClient
	cmd := &cobra.Command{
		Use:   "diff FILE",
		Short: "Show how a configuration file differs from an application",
		Long: "Show the changes that \"trellis apply\" would make. The exit status is 0 if there are\nnone, 1 if there are changes, and 2 after an error.\n\n" +
			credentialsHelp,
		Args:        cobra.ExactArgs(1),
		Annotations: map[string]string{errorStatusAnnotation: "true"},
		RunE: func(cmd *cobra.Command, args []string) error {
			_, planned, err := c.plan(cmd, args[0])
			if err == nil && len(planned.Changes) > 0 {
				err = errReported
			}
			return err
		},
	}
	c.addAppFlags(cmd)
	cmd.Flags().BoolVar(&c.prune, "prune", false, "show the changes that \"trellis apply --prune\" would make")
	return cmd
}

func newApply() *cobra.Command {
	var c configClient
	cmd := &cobra.Command{
		Use:   "apply FILE",
		Short: "Make an application match a configuration file",
		Long: "Make an application match a configuration file, and wait until its keys, references\nand sequences are built. A destructive change must be confirmed.\n\n" +
			credentialsHelp,
		Args: cobra.ExactArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error { return c.apply(cmd, args[0]) },
	}
	c.addAppFlags(cmd)
	cmd.Flags().BoolVar(&c.prune, "prune", false, "drop the collections, roles, providers and webhooks that the file omits")
	cmd.Flags().BoolVar(&c.create, "create", false, "create the application if it does not exist")
	cmd.Flags().BoolVar(&c.yes, "yes", false, "apply destructive changes without asking")
	return cmd
}

func (c *configClient) configPath() string {
	return fmt.Sprintf("/management/orgs/%s/apps/%s/config", url.PathEscape(c.org), url.PathEscape(c.app))
}

// fetch returns the application's configuration and its ETag header.
func (c *configClient) fetch(ctx context.Context) (config json.RawMessage, etag string, err error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	resp, err := c.send(ctx, http.MethodGet, c.configPath(), nil)
	if err != nil {
		return nil, "", err
	}
	defer resp.Body.Close()
	var body struct {
		Data json.RawMessage `json:"data"`
		ETag string          `json:"etag"`
	}
	if err := json.NewDecoder(resp.Body).Decode(&body); err != nil {
		return nil, "", fmt.Errorf("decode response from %s: %w", c.url, err)
	}
	return body.Data, `"` + body.ETag + `"`, nil
}

// put submits a configuration with an additional query parameter, given as name=value.
func (c *configClient) put(ctx context.Context, file *configFile, parameter, etag string) (result configResult, err error) {
	client := c.apiClient
	client.contentType, client.ifMatch = "application/json", etag
	path := fmt.Sprintf("%s?prune=%t&%s", c.configPath(), c.prune, parameter)
	err = client.doWithTimeout(ctx, requestTimeout, http.MethodPut, path, bytes.NewReader(file.json), &result)
	return result, file.locate(err)
}

func readConfigFile(name string) (*configFile, error) {
	text, err := os.ReadFile(name)
	if err != nil {
		return nil, err
	}
	return parseConfigFile(name, text, os.LookupEnv)
}

// createApplication creates the application with the access mode of the named configuration file.
func (c *configClient) createApplication(cmd *cobra.Command, name string) error {
	file, err := readConfigFile(name)
	if err != nil {
		return err
	}
	var config struct{ Access string }
	if json.Unmarshal(file.json, &config) != nil || config.Access == "" {
		return fmt.Errorf("%s: access must be open or owner", name)
	}
	body, err := json.Marshal(map[string]string{"name": c.app, "access": config.Access})
	if err != nil {
		return err
	}
	client, path := c.apiClient, "/management/orgs/"+url.PathEscape(c.org)+"/apps"
	client.contentType = "application/json"
	if err := client.doWithTimeout(cmd.Context(), requestTimeout, http.MethodPost, path, bytes.NewReader(body), nil); err != nil {
		return fmt.Errorf("create application: %w", err)
	}
	fmt.Fprintf(cmd.OutOrStdout(), "Created application %s/%s\n", c.org, c.app)
	return nil
}

// plan reads a configuration file and prints the changes that applying it would make.
func (c *configClient) plan(cmd *cobra.Command, name string) (*configFile, *configResult, error) {
	file, err := readConfigFile(name)
	if err != nil {
		return nil, nil, err
	}
	planned, err := c.put(cmd.Context(), file, "dryRun=true", "")
	if err == nil {
		planned.print(cmd.OutOrStdout(), cmd.ErrOrStderr())
	}
	return file, &planned, err
}

func (r *configResult) print(stdout, stderr io.Writer) {
	for _, change := range r.Changes {
		line := fmt.Sprintf("~ %s: %s -> %s", change.Path, change.From, change.To)
		if string(change.From) == "null" {
			line = fmt.Sprintf("+ %s: %s", change.Path, change.To)
		} else if string(change.To) == "null" {
			line = fmt.Sprintf("- %s: %s", change.Path, change.From)
		}
		if change.Destructive {
			line += " (destructive)"
		}
		fmt.Fprintln(stdout, line)
	}
	for _, path := range r.Unmanaged {
		fmt.Fprintln(stderr, "unmanaged:", path)
	}
	for _, warning := range r.Warnings {
		fmt.Fprintln(stderr, "warning:", warning)
	}
}

func (c *configClient) apply(cmd *cobra.Command, name string) error {
	// The version makes sure that the changes that are applied are the ones that were shown.
	_, etag, err := c.fetch(cmd.Context())
	var rejected *requestError
	if errors.As(err, &rejected) && rejected.status == http.StatusNotFound {
		if !c.create {
			return fmt.Errorf("%w; check --org and --app, or use --create to create the application", err)
		}
		if err = c.createApplication(cmd, name); err == nil {
			_, etag, err = c.fetch(cmd.Context())
		}
	}
	if err != nil {
		return err
	}
	file, planned, err := c.plan(cmd, name)
	if err != nil {
		return err
	}
	for _, change := range planned.Changes {
		if change.Destructive && !c.yes {
			if c.yes = confirm(cmd); !c.yes {
				return errors.New("destructive changes were not confirmed, so nothing was changed; use --yes to apply them")
			}
		}
	}
	applied, err := c.put(cmd.Context(), file, fmt.Sprint("allowDestructive=", c.yes), etag)
	if err != nil {
		return err
	}
	fmt.Fprintf(cmd.OutOrStdout(), "Changes applied: %d\n", len(applied.Changes))
	return c.waitForBuilds(cmd, file)
}

// confirm asks the user whether to apply destructive changes. It returns false if the standard
// input is not a terminal.
func confirm(cmd *cobra.Command) bool {
	if in, ok := cmd.InOrStdin().(*os.File); !ok || !isatty.IsTerminal(in.Fd()) {
		return false
	}
	fmt.Fprint(cmd.ErrOrStderr(), "Apply these changes, including the destructive ones? [y/N] ")
	line, _ := bufio.NewReader(cmd.InOrStdin()).ReadString('\n') // A read error counts as "no".
	return slices.Contains([]string{"y", "yes"}, strings.ToLower(strings.TrimSpace(line)))
}

// waitForBuilds waits until the indexes and constraints of the file's collections are built. It
// returns an error if a unique key has duplicates.
func (c *configClient) waitForBuilds(cmd *cobra.Command, file *configFile) (err error) {
	var config struct{ Collections map[string]json.RawMessage }
	if err := json.Unmarshal(file.json, &config); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(config.Collections)) {
		examples, failed := c.waitForBuild(cmd, name)
		if failed != nil {
			return errors.Join(err, failed)
		}
		if len(examples) > 0 {
			err = errors.Join(err, fmt.Errorf("a unique key of collection %s has duplicates, for example %s", name, strings.Join(examples, ", ")))
		}
	}
	return err
}

// waitForBuild waits until a collection is built, and returns the UUIDs of some entities that
// violate a unique key.
func (c *configClient) waitForBuild(cmd *cobra.Command, collection string) ([]string, error) {
	ctx, path := cmd.Context(), fmt.Sprintf("/%s/%s/%s", url.PathEscape(c.org), url.PathEscape(c.app), url.PathEscape(collection))
	for waited := false; ; waited = true {
		type status struct {
			State    string
			Examples []string
		}
		var settings struct {
			Status  status
			Indexes []status
		}
		if err := c.do(ctx, http.MethodGet, path+"/_settings", &settings); err != nil {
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
func (c *configClient) checkReindexing(ctx context.Context, path, collection string) error {
	resp, err := c.send(ctx, http.MethodGet, path+"/_reindex", nil)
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
