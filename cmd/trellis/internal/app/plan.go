package app

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/bundle"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/cmd/trellis/internal/serve"
)

// deployOptions holds the flags that the commands apply and deploy share.
type deployOptions struct{ prune, yes, create bool }

func addDeployFlags(cmd *cobra.Command) *deployOptions {
	var o deployOptions
	cmd.Flags().BoolVar(&o.prune, "prune", false, "drop the collections, roles, providers and webhooks that the file omits")
	cmd.Flags().BoolVar(&o.create, "create", false, "create the application if it does not exist")
	cmd.Flags().BoolVar(&o.yes, "yes", false, "confirm changes that are destructive or make entities invalid")
	return &o
}

// deployment makes an application match local files. It plans, which validates every part and
// compares it with the server's state, and then executes the differences. It stores no progress, so
// a new deployment completes an interrupted one. A value must be used only once.
type deployment struct {
	*functionsClient
	deployOptions
	cmd         *cobra.Command
	isProject   bool
	unattended  bool // never prompt for confirmation
	buildFailed bool // whether the functions could not be bundled

	// Each part is optional.
	settings  *configFile
	secrets   []string // names of the required secrets
	functions *bundle.Bundle
	site      string   // directory of the built site
	hosts     []string // host names to approve for the site

	// The remaining fields hold the plan.
	differs     bool
	risky       bool // whether the plan must be confirmed
	config      *configPlan
	transition  []byte   // settings that apply while migrations run; nil if none are needed
	deferred    []string // paths of the settings that have transitional values
	migrations  []string // names of the unfinished migrations
	bundle      bundleInfo
	archive     *os.File
	release     uint64 // number of the site's active release
	siteChanged bool
}

func newDeployment(cmd *cobra.Command, c *functionsClient) *deployment {
	return &deployment{functionsClient: c, cmd: cmd}
}

// addProject adds all parts of a project. If build is true, it runs the site's build command.
func (d *deployment) addProject(p *client.Project, build bool) (err error) {
	if p == nil {
		return cmp.Or(d.ProjectErr, client.ErrNoProject)
	}
	local := d.Env == client.LocalEnvironment && client.IsLoopbackURL(d.URL) // TRELLIS_URL can name any server.
	d.isProject, d.create, d.secrets, d.site = true, d.create || local, p.Secrets, p.SiteDir()
	if d.settings, err = projectSettings(p, local); err == nil && p.FunctionsDir() != "" {
		err = d.addFunctions(p.FunctionsDir())
	}
	if err != nil || !build || p.Site.Build == "" {
		return err
	}
	shell, flag := "sh", "-c"
	if runtime.GOOS == "windows" {
		shell, flag = "cmd", "/C"
	}
	builder := exec.CommandContext(d.cmd.Context(), shell, flag, p.Site.Build)
	builder.Dir, builder.Stdout, builder.Stderr = p.Dir, d.cmd.ErrOrStderr(), d.cmd.ErrOrStderr()
	// Build tools can copy variables into public files, so they get no credentials.
	builder.Env = slices.DeleteFunc(builder.Environ(), func(v string) bool { return strings.HasPrefix(v, serve.EnvPrefix) })
	if err := builder.Run(); err != nil {
		return fmt.Errorf("build the site with %q: %w", p.Site.Build, err)
	}
	return nil
}

// report prints a line of the plan. A deployment of only functions or a site prints no plan.
func (d *deployment) report(format string, args ...any) {
	if d.differs = true; d.settings != nil {
		fmt.Fprintln(d.cmd.OutOrStdout(), client.EscapeLine(fmt.Sprintf(format, args...)))
	}
}

func (d *deployment) warn(warnings ...string) {
	for _, warning := range warnings {
		fmt.Fprintln(d.cmd.ErrOrStderr(), "warning:", client.EscapeLines(warning))
	}
}

// diff prints the plan, and returns client.ErrReported if it is not empty.
func (d *deployment) diff(ctx context.Context) error {
	remove, err := d.archiveSite()
	defer remove()
	if err != nil {
		return err
	}
	if _, _, err = d.fetchConfig(ctx); d.create && hasStatus(err, http.StatusNotFound) {
		d.report("+ application %s/%s", d.Org, d.App)
		d.warn("the server has not validated the project, because the application does not exist yet")
		return client.ErrReported
	} else if hasStatus(err, http.StatusNotFound) && d.isProject {
		return d.explainMissingApplication(err)
	} else if err != nil {
		return err
	}
	if err = d.plan(ctx); err == nil && d.differs {
		return client.ErrReported
	}
	return err
}

// run plans the deployment, asks for confirmation if necessary, and executes the plan.
func (d *deployment) run(ctx context.Context) error {
	remove, err := d.archiveSite()
	defer remove()
	if err == nil && d.settings != nil {
		err = d.ensureApplication(ctx)
	}
	if err != nil {
		return err
	}
	return d.withLock(ctx, func(ctx context.Context) error {
		if err := d.plan(ctx); err != nil {
			return err
		}
		if d.risky && !d.confirmed() {
			hint := d.confirmationHint()
			if d.config != nil && slices.ContainsFunc(d.config.Invalidated, func(e invalidatedEntities) bool { return e.Count > 0 }) {
				hint = "convert the invalid entities with a data migration (see the guides at " + strings.TrimSuffix(d.URL, "/") + "/docs), or " + hint
			}
			return fmt.Errorf("destructive changes were not confirmed, so nothing was changed; %s to apply the changes", hint)
		}
		err := d.execute(ctx)
		if d.isProject && err != nil {
			return fmt.Errorf("%w\nThe deployment is incomplete. It is safe to deploy again", err)
		} else if d.isProject {
			fmt.Fprintf(d.cmd.OutOrStdout(), "%s/%s is up to date\n", d.Org, d.App)
		}
		return err
	})
}

func (d *deployment) confirmed() bool { return d.yes || !d.unattended && confirm(d.cmd) }

func (d *deployment) confirmationHint() string {
	if d.unattended {
		return `run "trellis deploy --yes` + d.AppFlags + `"`
	}
	return "use --yes"
}

// ensureApplication checks that the application exists, or creates it if that is allowed.
func (d *deployment) ensureApplication(ctx context.Context) error {
	if _, _, err := d.fetchConfig(ctx); !hasStatus(err, http.StatusNotFound) {
		return err
	} else if !d.create {
		return d.explainMissingApplication(err)
	}
	var config struct{ Access string }
	if json.Unmarshal(d.settings.json, &config) != nil || config.Access == "" {
		return fmt.Errorf("%s: access must be open or owner", d.settings.name)
	}
	body := map[string]string{"name": d.App, "access": config.Access}
	if err := d.Exchange(ctx, client.RequestTimeout, http.MethodPost, "/management/orgs/"+url.PathEscape(d.Org)+"/apps", body, nil); err != nil {
		return fmt.Errorf("create application: %w", err)
	}
	fmt.Fprintf(d.cmd.OutOrStdout(), "Created application %s/%s\n", d.Org, d.App)
	return nil
}

// explainMissingApplication adds the way to create the application to err.
func (d *deployment) explainMissingApplication(err error) error {
	remedy := "use --create"
	if len(d.secrets) > 0 { // A deployment would create the application, and then fail without them.
		remedy = fmt.Sprintf(`run "trellis secrets set %s --create%s"`, d.secrets[0], d.AppFlags)
	} else if d.isProject {
		remedy = fmt.Sprintf(`run "trellis deploy --create%s"`, d.AppFlags)
	}
	return fmt.Errorf("%w; check the name %s/%s, or %s to create the application", err, d.Org, d.App, remedy)
}

// plan validates all parts and prints their differences. It changes nothing. Each check requires
// the same permission as the corresponding change.
func (d *deployment) plan(ctx context.Context) error {
	err := errors.Join(d.checkSecrets(ctx), d.checkFunctions(ctx))
	if err == nil && d.settings != nil {
		err = d.planSettings(ctx)
	}
	if err == nil {
		d.reportFunctions()
		err = d.planSite(ctx)
	}
	return err
}

func (d *deployment) checkSecrets(ctx context.Context) error {
	if len(d.secrets) == 0 {
		return nil
	}
	var stored []string
	if err := d.Do(ctx, http.MethodGet, d.functionsPath("/secrets"), &stored); err != nil {
		return err
	}
	if missing := slices.DeleteFunc(slices.Clone(d.secrets), func(name string) bool { return slices.Contains(stored, name) }); len(missing) > 0 {
		remedy := fmt.Sprintf(`set each as in "trellis secrets set %s%s < file"`, missing[0], d.AppFlags)
		if dev := d.Project.DevServer(); dev != nil && dev.URL == d.URL {
			remedy = fmt.Sprintf("add a line such as %s=value to %s", missing[0], client.LocalSecretsFile)
		}
		return fmt.Errorf("missing secrets: %s; %s", strings.Join(missing, ", "), remedy)
	}
	return nil
}

// execute deploys each part before the parts that depend on it. The site precedes the final
// schemas, because it replaces the clients that write entities in the old form.
func (d *deployment) execute(ctx context.Context) error {
	for _, step := range []func(context.Context) error{d.deploySettings, d.deployFunctions, d.awaitMigrations, d.deploySite, d.finishTransition} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}
