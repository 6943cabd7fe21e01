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
	"github.com/trellisdb/trellis/internal/fault"
)

// deployOptions holds the flags that the commands apply and deploy share.
type deployOptions struct{ prune, yes, allowWidening, create bool }

func addDeployFlags(cmd *cobra.Command) *deployOptions {
	var o deployOptions
	cmd.Flags().BoolVar(&o.prune, "prune", false, "drop the collections, roles, providers and webhooks that the file omits")
	cmd.Flags().BoolVar(&o.create, "create", false, "create the application if it does not exist")
	cmd.Flags().BoolVar(&o.yes, "yes", false, "confirm changes that are destructive, migrate entities or make them invalid")
	cmd.Flags().BoolVar(&o.allowWidening, "allow-widening", false, "confirm changes that give users or guests more access to stored entities")
	return &o
}

// maxDeployAttempts is the number of times that a deployment is submitted if others interfere.
const maxDeployAttempts = 4

// deployment makes an application match local files. It collects the parts and submits them in one
// request; the server validates them, builds them and activates them together. A value must be used
// only once.
type deployment struct {
	*functionsClient
	deployOptions
	cmd         *cobra.Command
	confirm     func(question string) bool // asks the user for consent; nil if no user can be asked
	isProject   bool
	unattended  bool // whether a changed file, rather than the user, has started the deployment
	isDevServer bool // whether "trellis dev" has started the deployment on its own server
	isDiff      bool // whether the command only compares, and therefore prints the complete plan
	buildFailed bool // whether the functions could not be bundled

	// Each part is optional.
	settings  *configFile
	secrets   []string // names of the required secrets
	functions *bundle.Bundle
	site      string   // directory of the built site
	hosts     []string // host names to approve for the site

	archive     *os.File // files of the site
	upload      siteUpload
	planPrinted bool
}

func newDeployment(cmd *cobra.Command, c *functionsClient) *deployment {
	return &deployment{functionsClient: c, cmd: cmd}
}

// addProject adds all parts of a project, and updates its generated types. If build is true, it
// then runs the site's build command.
func (d *deployment) addProject(p *client.Project, build bool) (err error) {
	if p == nil {
		return cmp.Or(d.ProjectErr, client.ErrNoProject)
	}
	local := d.Env == client.LocalEnvironment && client.IsLoopbackURL(d.URL) // TRELLIS_URL can name any server.
	d.isProject = true
	d.create = d.create || local
	d.secrets = p.Secrets
	d.site = p.SiteDir()
	d.settings, err = projectSettings(p, d.Env, local)
	if err == nil {
		err = writeAppTypes(p, d.settings)
	}
	if errors.Is(err, errNotGenerated) {
		d.warn(err.Error())
	} else if err != nil {
		return err
	}
	if p.FunctionsDir() != "" {
		if err := d.addFunctions(p, p.FunctionsDir()); err != nil {
			return err
		}
	}
	if !build || p.Site.Build == "" {
		return nil
	}
	return d.runSiteBuild(p)
}

// runSiteBuild runs the build command of a project's site in a shell.
func (d *deployment) runSiteBuild(p *client.Project) error {
	shell, flag := "sh", "-c"
	if runtime.GOOS == "windows" {
		shell, flag = "cmd", "/C"
	}
	builder := exec.CommandContext(d.cmd.Context(), shell, flag, p.Site.Build)
	builder.Dir = p.Dir
	builder.Stdout = d.cmd.ErrOrStderr()
	builder.Stderr = d.cmd.ErrOrStderr()
	// Build tools can copy variables into public files, so they get the target, but no credentials.
	builder.Env = slices.DeleteFunc(builder.Environ(), func(v string) bool { return strings.HasPrefix(v, serve.EnvPrefix) })
	builder.Env = append(builder.Env, serve.EnvPrefix+"URL="+strings.TrimSuffix(d.URL, "/"), serve.EnvPrefix+"ORG="+d.Org, serve.EnvPrefix+"APP="+d.App)
	if err := builder.Run(); err != nil {
		return fmt.Errorf("build the site with %q: %w", p.Site.Build, err)
	}
	return nil
}

func (d *deployment) addConfigFile(name string) (err error) {
	d.settings, err = readConfigFile(name, variableLookup(d.Project, d.Env, nil))
	return err
}

// addFunctions bundles the functions in dir. p is the current project, or nil.
func (d *deployment) addFunctions(p *client.Project, dir string) error {
	err := writeFunctionTypes(p, dir)
	if err == nil {
		d.functions, err = bundle.Build(dir)
	}
	d.buildFailed = err != nil
	if err == nil {
		d.warn(d.functions.Warnings...)
	}
	return err
}

// diff makes a dry run, and returns client.ErrReported if the deployment would change anything. It
// stores no site release.
func (d *deployment) diff(ctx context.Context) error {
	d.isDiff = true
	remove, err := d.archiveSite()
	defer remove()
	if err != nil {
		return err
	}
	_, _, err = d.fetchConfig(ctx)
	missing := hasStatus(err, http.StatusNotFound)
	if missing && d.create {
		d.printf("+ application %s/%s", d.Org, d.App)
		d.warn("the server has not validated the project, because the application does not exist yet")
		return client.ErrReported
	}
	if missing && d.isProject {
		return d.explainMissingApplication(err)
	}
	if err != nil {
		return err
	}
	if err := d.checkSecrets(ctx); err != nil {
		return err
	}
	if _, err := d.warnOfMissingMigrations(ctx); err != nil {
		return err
	}
	if err := d.uploadSite(ctx, "/check"); err != nil {
		return err
	}
	result, err := d.dryRun(ctx)
	if err != nil {
		return err
	}
	if len(result.Changes)+len(result.Migrations) > 0 || d.upload.hasChanges() {
		return client.ErrReported
	}
	return nil
}

// run deploys the parts, and prints the result. It first waits for a conflicting deployment.
func (d *deployment) run(ctx context.Context) error {
	remove, err := d.archiveSite()
	defer remove()
	if err != nil {
		return err
	}
	if d.settings != nil {
		if err := d.ensureApplication(ctx); err != nil {
			return err
		}
	}
	if err := d.checkSecrets(ctx); err != nil {
		return err
	}
	if err := d.confirmMissingMigrations(ctx); err != nil {
		return err
	}
	for attempt := 1; ; attempt++ {
		result, err := d.deploy(ctx)
		if err == nil {
			return d.finish(ctx, result)
		}
		if attempt == maxDeployAttempts || !mayBeContention(err) {
			return err
		}
		if err := d.awaitPending(ctx); err != nil {
			return err
		}
	}
}

// finish prints the result of an active deployment, and waits for its indexes.
func (d *deployment) finish(ctx context.Context, result *deploymentResult) error {
	d.printActivated(ctx, result)
	if err := d.finishCollections(ctx, result.Changes); err != nil {
		return err
	}
	if !d.isSiteOnly() {
		d.printf("%s/%s is up to date", d.Org, d.App)
	}
	return nil
}

func (d *deployment) isSiteOnly() bool { return d.settings == nil && d.functions == nil }

// deploy uploads the site and submits the deployment. Because a dry run costs as much as a build,
// it makes one only to show the user what to confirm.
func (d *deployment) deploy(ctx context.Context) (*deploymentResult, error) {
	if err := d.uploadSite(ctx, "/releases"); err != nil {
		return nil, err
	}
	// Approve first, so that a caller who is not the superuser activates nothing.
	for _, host := range d.hosts {
		if err := d.approveHost(d.cmd, host); err != nil {
			return nil, err
		}
	}
	given := consent{destructive: d.yes, widening: d.allowWidening}
	if d.confirm != nil && !d.isSiteOnly() && given != fullConsent {
		return d.deployInteractively(ctx, given)
	}
	if err := d.checkUnattendedMigrations(ctx); err != nil {
		return nil, err
	}
	result, err := d.submit(ctx, submission{consent: given})
	missing := missingConsent(err)
	if d.isDevServer && destructiveReasons(err) != "" {
		result, err = d.submitOnDevServer(ctx, err)
	}
	switch {
	case hasCode(err, fault.ConfirmationRequired):
		return nil, d.explainRejection(err)
	case err != nil:
		return nil, err
	case result.needsConfirmation():
		missing.destructive = true
		return nil, d.unconfirmed(missing, d.migrationAdvice())
	}
	return result, result.err()
}

// submitOnDevServer confirms wider access, and the removal of migrations and of functions with
// queued calls, so that "trellis dev" follows every edit and branch. Only the developer can reach
// its server. If anything else needs confirmation, it returns rejection, which is the error of the
// unconfirmed submission.
func (d *deployment) submitOnDevServer(ctx context.Context, rejection error) (*deploymentResult, error) {
	missing := missingConsent(rejection)
	if !missing.destructive {
		return d.submit(ctx, submission{consent: missing})
	}
	plan, err := d.dryRun(ctx)
	if err != nil {
		return nil, err
	}
	isDestructiveSetting := func(c configChange) bool { return c.Destructive && !c.isFunction() }
	if plan.migratesEntities() || plan.needsConfirmation() || slices.ContainsFunc(plan.Changes, isDestructiveSetting) {
		return nil, rejection
	}
	d.printf("Applying these changes, because this is a development server")
	return d.submit(ctx, submission{consent: missing})
}

// explainRejection returns the error for a submission that the server has rejected because it lacks
// confirmation.
func (d *deployment) explainRejection(rejection error) error {
	advice := ""
	if d.settings != nil { // "trellis diff" cannot compare a directory of functions.
		advice = d.reviewAdvice()
	}
	return withReasons(d.unconfirmed(missingConsent(rejection), advice), rejection)
}

// warnOfMissingMigrations warns if a project has no functions although migrations have run, and
// reports whether it has warned. The server makes this check only if it receives functions.
func (d *deployment) warnOfMissingMigrations(ctx context.Context) (missing bool, err error) {
	if !d.isProject || d.functions != nil {
		return false, nil
	}
	list, err := d.listMigrations(ctx)
	for _, m := range list {
		if m.State == "finished" {
			missing = true
			d.warn(fmt.Sprintf("migration %s has run on collection %s, and the entities keep their new form although the project has no functions; "+
				"to reverse it, keep it in the code and add a migration that makes the opposite change", m.Name, m.Collection))
		}
	}
	return missing, err
}

// confirmMissingMigrations returns an error if [deployment.warnOfMissingMigrations] warns and the
// deployment is not confirmed.
func (d *deployment) confirmMissingMigrations(ctx context.Context) error {
	missing, err := d.warnOfMissingMigrations(ctx)
	if err != nil {
		return err
	}
	if !missing || d.yes || d.isDevServer {
		return nil
	}
	needed := consent{destructive: true}
	if !d.ask(needed) {
		return d.unconfirmed(needed, "")
	}
	return nil
}

// deployInteractively submits the deployment, and submits it again if it needs confirmation and the
// user gives it. The confirmation applies only to the settings that the user has seen.
func (d *deployment) deployInteractively(ctx context.Context, given consent) (*deploymentResult, error) {
	_, etag, err := d.fetchConfig(ctx)
	if err != nil {
		return nil, err
	}
	result, err := d.submit(ctx, submission{consent: given})
	missing := missingConsent(err)
	if hasCode(err, fault.ConfirmationRequired) { // The server has not examined the entities yet.
		result, err = d.dryRun(ctx)
	} else if err == nil && !result.needsConfirmation() {
		return result, result.err()
	}
	if err != nil {
		return nil, err
	}
	advice := ""
	if result.needsConfirmation() && !given.destructive {
		missing.destructive = true
		advice = d.migrationAdvice()
	}
	if !d.ask(missing) {
		return nil, d.unconfirmed(missing, advice)
	}
	result, err = d.submit(ctx, submission{consent: given.with(missing), etag: etag})
	if err != nil {
		return nil, err
	}
	return result, result.err()
}

// checkUnattendedMigrations returns an error if an unattended deployment would migrate stored
// entities. An editor can save a half-written migration, which would change them irreversibly.
func (d *deployment) checkUnattendedMigrations(ctx context.Context) error {
	// The bundler keeps the names that are imported from "trellis".
	if !d.unattended || d.functions == nil || !strings.Contains(d.functions.Code, "migration") {
		return nil
	}
	result, err := d.dryRun(ctx)
	if err != nil {
		return err
	}
	if !result.migratesEntities() {
		return nil
	}
	return fmt.Errorf("migrations do not run when a file is saved, so nothing was changed; run %s to migrate the entities", d.confirmCommand(consent{destructive: true}))
}

func (d *deployment) reviewAdvice() string {
	command := "trellis diff"
	if !d.isProject && d.settings != nil {
		command += " " + d.settings.name
	}
	if d.prune {
		command += " --prune"
	}
	return fmt.Sprintf(`review the plan with "%s%s", and `, command, d.AppFlags)
}

func (d *deployment) migrationAdvice() string {
	return "convert the invalid entities with a data migration (see the guides at " + strings.TrimSuffix(d.URL, "/") + "/docs), or "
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
