package app

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/bundle"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

func newDeploy() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "deploy [DIR]",
		Short: "Deploy the project, or the functions or the static site in a directory",
		Long: `Validate the project's settings, secrets, functions, migrations and site, and then
deploy the parts that have changed. If the command is interrupted, run it again.

With DIR, bundle its index.ts or index.js with the files and npm packages that it
imports, and replace the application's functions with its exports. If the
server rejects the bundle, the previous deployment stays. Types are not checked.

The command writes the types of the "trellis" module to trellis.d.ts and
trellis-client.d.ts in DIR, and refers to them in node_modules/@types/trellis.

With --site, upload the files in DIR as a new release of the application's
static site instead. Hidden files such as .env are skipped. Private
keys and symbolic links that leave DIR are rejected.`,
		Args: cobra.MaximumNArgs(1),
	}
	watch := cmd.Flags().Bool("watch", false, "deploy again whenever a source file changes, and print the logs")
	site := cmd.Flags().Bool("site", false, "deploy a built front end instead of functions")
	hosts := cmd.Flags().StringArray("host", nil, "host name to approve for the site (superuser only); can be repeated")
	options := addDeployFlags(cmd)
	return newFunctionsCommand(cmd, func(c *functionsClient, args []string) (err error) {
		d := newDeployment(cmd, c)
		d.deployOptions, d.hosts = *options, *hosts
		switch {
		case *options != deployOptions{} && (*watch || len(args) > 0):
			return errors.New("--yes, --prune and --create cannot be combined with DIR or --watch")
		case *site && *watch:
			return errors.New("--watch cannot be combined with --site")
		case *site && (len(args) == 0 || args[0] == ""):
			return errors.New("--site requires a directory; omit --site to deploy the project with its site")
		case *site:
			d.site = args[0]
		case len(*hosts) > 0:
			return errors.New("--host requires --site")
		case len(args) == 0 && *watch:
			return c.watchProject(cmd, nil, nil)
		case len(args) == 0:
			err = d.addProject(c.Project, true)
		case isFrontEnd(args[0]):
			return fmt.Errorf("%s contains index.html; to deploy a front end, add --site", args[0])
		case *watch:
			return c.watchFunctions(cmd, args[0])
		default:
			err = d.addFunctions(args[0])
		}
		if err != nil {
			return err
		}
		return d.run(cmd.Context())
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
		if err := c.Exchange(cmd.Context(), client.RequestTimeout, http.MethodDelete, path, nil, nil); err != nil {
			return err
		}
		_, err := fmt.Fprintf(cmd.OutOrStdout(), "Removed the %s of %s/%s\n", what, c.Org, c.App)
		return err
	})
}

// functionInfo is the server's description of a function.
type functionInfo struct {
	Name, Kind, Collection, Cron string
	Allow, Args                  any
	Paths                        []string
}

// bundleInfo is the server's description of a bundle that it has checked or deployed.
type bundleInfo struct {
	Number              uint64
	Changed             bool
	Functions, Previous []functionInfo
}

func (d *deployment) addFunctions(dir string) (err error) {
	if err = bundle.WriteTypes(dir); err == nil {
		d.functions, err = bundle.Build(dir)
	}
	d.buildFailed = err != nil
	return err
}

func (d *deployment) uploadFunctions(ctx context.Context, method, suffix string) error {
	var response struct{ Data bundleInfo }
	err := d.Exchange(ctx, callTimeout, method, d.functionsPath(suffix), d.functions, &response)
	d.bundle = response.Data
	return err
}

// checkFunctions lets the server load the bundle, and sets d.bundle.
func (d *deployment) checkFunctions(ctx context.Context) error {
	if d.functions == nil {
		return nil
	}
	d.warn(d.functions.Warnings...)
	return d.uploadFunctions(ctx, http.MethodPost, "/check")
}

// reportFunctions prints the differences between the bundle and the active deployment.
func (d *deployment) reportFunctions() {
	if !d.bundle.Changed {
		return
	}
	previous := map[string]functionInfo{}
	for _, f := range d.bundle.Previous {
		previous[f.Name] = f
	}
	if len(previous) > 0 {
		d.report("~ functions: code changed")
	}
	options := func(f functionInfo) []any { return []any{f.Kind, f.Collection, f.Allow, f.Args, f.Cron, f.Paths} }
	for _, f := range d.bundle.Functions {
		old, existed := previous[f.Name]
		if delete(previous, f.Name); !existed {
			d.report("+ functions.%s: %s", f.Name, f.Kind)
			continue
		}
		for i, name := range []string{"kind", "collection", "allow", "args", "cron", "path"} {
			if from, to := encodeValue(options(old)[i]), encodeValue(options(f)[i]); !bytes.Equal(from, to) {
				d.report("%s", configChange{Path: "functions." + f.Name + "." + name, From: from, To: to})
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(previous)) {
		d.report("- functions.%s: %s", name, previous[name].Kind)
	}
}

// deployFunctions uploads the bundle if it has changed, and prints its functions.
func (d *deployment) deployFunctions(ctx context.Context) error {
	if d.bundle.Changed {
		if err := d.uploadFunctions(ctx, http.MethodPut, ""); err != nil {
			return err
		}
	} else if d.functions == nil || d.isProject {
		return nil
	}
	fmt.Fprintf(d.cmd.OutOrStdout(), "Deployment %d of %s/%s is active\n", d.bundle.Number, d.Org, d.App)
	client.PrintTable(d.cmd.OutOrStdout(), func(add func(...any)) {
		for _, f := range d.bundle.Functions {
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
			add("  "+client.EscapeLine(f.Name), client.EscapeLine(f.Kind), client.EscapeLine(detail))
		}
	})
	return nil
}
