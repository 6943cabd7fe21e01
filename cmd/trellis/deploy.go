package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/bundle"
)

func newDeploy() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "deploy DIR",
		Short: "Deploy the functions or the static site in a directory",
		Long: `Bundle DIR/index.ts or DIR/index.js with the files and npm packages that it
imports, and replace the application's functions with its exports. If the
server rejects the bundle, the previous deployment stays. Types are not checked.

The command writes the types of the "trellis" module to trellis.d.ts and
trellis-client.d.ts in DIR, and refers to them in node_modules/@types/trellis.

With --site, upload the files in DIR as a new release of the application's
static site instead. Hidden files such as .env are skipped. Private
keys and symbolic links that leave DIR are rejected.`,
		Args: cobra.ExactArgs(1),
	}
	watch := cmd.Flags().Bool("watch", false, "deploy again whenever a source file changes, and print the logs")
	site := cmd.Flags().Bool("site", false, "deploy a built front end instead of functions")
	hosts := cmd.Flags().StringArray("host", nil, "host name to approve for the site (superuser only); can be repeated")
	return newFunctionsCommand(cmd, func(c *functionsClient, args []string) error {
		switch {
		case *site && *watch:
			return errors.New("--watch cannot be combined with --site")
		case *site:
			return c.deploySite(cmd, args[0], *hosts)
		case len(*hosts) > 0:
			return errors.New("--host requires --site")
		case isFrontEnd(args[0]):
			return fmt.Errorf("%s contains index.html; to deploy a front end, add --site", args[0])
		}
		if err := bundle.WriteTypes(args[0]); err != nil {
			return err
		}
		if *watch {
			return c.watch(cmd, args[0])
		}
		b, err := bundle.Build(args[0])
		if err != nil {
			return err
		}
		return c.deploy(cmd, b)
	})
}

// isFrontEnd reports whether dir contains a web page and no entry point of functions.
func isFrontEnd(dir string) bool {
	has := func(name string) bool {
		_, err := os.Stat(filepath.Join(dir, name))
		return err == nil
	}
	return has("index.html") && !has("index.ts") && !has("index.js")
}

func newUndeploy() *cobra.Command {
	cmd := &cobra.Command{Use: "undeploy", Short: "Remove all functions of an application, including its hooks and triggers", Args: cobra.NoArgs}
	site := cmd.Flags().Bool("site", false, "remove all releases of the static site instead of the functions")
	return newFunctionsCommand(cmd, func(c *functionsClient, _ []string) error {
		what, path := "functions", c.functionsPath("")
		if *site {
			what, path = "site", c.sitePath()
		}
		if err := c.exchange(cmd.Context(), requestTimeout, http.MethodDelete, path, nil, nil); err != nil {
			return err
		}
		_, err := fmt.Fprintf(cmd.OutOrStdout(), "Removed the %s of %s/%s\n", what, c.org, c.app)
		return err
	})
}

// deploy uploads a bundle and prints the functions that the server found in it.
func (c *functionsClient) deploy(cmd *cobra.Command, b *bundle.Bundle) error {
	for _, warning := range b.Warnings {
		fmt.Fprintln(cmd.ErrOrStderr(), "warning:", escapeLines(warning))
	}
	var response struct {
		Data struct {
			Number    uint64
			Functions []struct {
				Name, Kind, Collection, Cron string
				Allow                        any
				Paths                        []string
			}
		}
	}
	if err := c.exchange(cmd.Context(), callTimeout, http.MethodPut, c.functionsPath(""), b, &response); err != nil {
		return err
	}
	fmt.Fprintf(cmd.OutOrStdout(), "Deployment %d of %s/%s is active\n", response.Data.Number, c.org, c.app)
	printTable(cmd.OutOrStdout(), func(add func(...any)) {
		for _, f := range response.Data.Functions {
			detail := "allow: administrators"
			if f.Collection != "" {
				detail = "collection: " + f.Collection
			} else if f.Allow != nil {
				detail = fmt.Sprint("allow: ", f.Allow)
			}
			if f.Cron != "" {
				detail += "; cron: " + f.Cron
			}
			if f.Paths != nil {
				detail += fmt.Sprint("; path: ", f.Paths)
			}
			add("  "+escapeLine(f.Name), escapeLine(f.Kind), escapeLine(detail))
		}
	})
	return nil
}

// watch deploys dir after every change and prints new runs, until the command is interrupted. It
// prints errors and continues, and retries a deployment while the server is unavailable.
func (c *functionsClient) watch(cmd *cobra.Command, dir string) error {
	type build struct {
		bundle *bundle.Bundle
		err    error
	}
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancel(cmd.Context())
	defer cancel()
	builds, stopped := make(chan build), make(chan error, 1)
	watcher.Go(func() {
		stopped <- bundle.Watch(ctx, dir, func(b *bundle.Bundle, err error) {
			select {
			case builds <- build{b, err}:
			case <-ctx.Done():
			}
		})
	})

	logs := &logFollower{fetch: c.logFetcher(""), stdout: cmd.OutOrStdout(), stderr: cmd.ErrOrStderr()}
	deployErrors, logErrors := errorPrinter{out: cmd.ErrOrStderr()}, errorPrinter{out: cmd.ErrOrStderr()}
	ticker := time.NewTicker(logPollInterval)
	defer ticker.Stop()
	var pending *bundle.Bundle
	for {
		select {
		case err := <-stopped:
			return err
		case b := <-builds:
			pending, deployErrors.last = b.bundle, ""
			deployErrors.print(ctx, b.err)
		case <-ticker.C:
		}
		// Poll first, because the first poll skips existing runs.
		logErrors.print(ctx, logs.poll(ctx))
		if pending != nil {
			err := c.deploy(cmd, pending)
			deployErrors.print(ctx, err)
			if !isTransient(err) {
				pending = nil
			}
		}
	}
}
