package app

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/internal/fault"
)

func newDeploy() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "deploy [DIR]",
		Short: "Deploy the project, or the functions or the static site in a directory",
		Long: `Deploy the project's settings, functions, migrations and site. They take effect
together or not at all. If stored entities must be migrated or checked, the
command shows the progress. If you interrupt it, the server continues: run the
command again to wait for the result, or use --cancel.

A destructive change needs --yes. That includes migrating stored entities, omitting
a migration that has run, and removing a function that has queued calls. Giving
users or guests more access to stored entities needs --allow-widening, which --yes
does not imply. On a terminal, the command asks for each instead.

Before it builds the site, the command generates trellis-app.d.ts from trellis.yaml.

With DIR, bundle its index.ts or index.js with the files and npm packages that it
imports, and replace only the application's functions with its exports. If the
server rejects the bundle or a migration fails, nothing changes. Types are not
checked.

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
	cancel := cmd.Flags().Bool("cancel", false, "cancel the deployment that is building, instead of starting one")
	options := addDeployFlags(cmd)
	return newFunctionsCommand(cmd, func(c *functionsClient, args []string) (err error) {
		d := newDeployment(cmd, c)
		d.deployOptions = *options
		d.hosts = *hosts
		d.confirm = confirmationPrompt(cmd)
		switch {
		case *cancel && (*options != deployOptions{} || *watch || *site || len(*hosts)+len(args) > 0):
			return errors.New("--cancel can be combined only with the flags that select an application")
		case *cancel:
			return d.cancelPending(cmd.Context())
		case (options.prune || options.create) && (*watch || len(args) > 0):
			return errors.New("--prune and --create cannot be combined with DIR or --watch")
		case (options.yes || options.allowWidening) && (*watch || *site):
			return errors.New("--yes and --allow-widening cannot be combined with --site or --watch")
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
			err = d.addFunctions(c.Project, args[0])
		}
		if err != nil {
			return err
		}
		return d.run(cmd.Context())
	})
}

// isFrontEnd reports whether dir contains a web page and no entry point of functions.
func isFrontEnd(dir string) bool {
	hasFile := func(name string) bool {
		_, err := os.Stat(filepath.Join(dir, name))
		return err == nil
	}
	return hasFile("index.html") && !hasFile("index.ts") && !hasFile("index.js")
}

func newUndeploy() *cobra.Command {
	cmd := &cobra.Command{Use: "undeploy", Short: "Remove all functions of an application, including its hooks and triggers", Args: cobra.NoArgs}
	site := cmd.Flags().Bool("site", false, "remove all releases of the static site instead of the functions")
	yes := cmd.Flags().Bool("yes", false, "remove the functions even if their queued calls then fail")
	return newFunctionsCommand(cmd, func(c *functionsClient, _ []string) error {
		what, path := "functions", c.functionsPath(fmt.Sprint("?allowDestructive=", *yes))
		if *site {
			what, path = "site", c.sitePath()
		}
		err := c.Exchange(cmd.Context(), client.RequestTimeout, http.MethodDelete, path, nil, nil)
		if hasCode(err, fault.ConfirmationRequired) {
			return withReasons(errors.New("the functions have queued calls, so nothing was changed; use --yes to remove them anyway"), err)
		}
		if err != nil {
			return err
		}
		_, err = fmt.Fprintf(cmd.OutOrStdout(), "Removed the %s of %s/%s\n", what, c.Org, c.App)
		return err
	})
}
