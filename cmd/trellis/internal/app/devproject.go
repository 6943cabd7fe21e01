package app

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/cmd/trellis/internal/serve"
)

const (
	// devPasswordFile is the file in the data directory that holds the password of devAdmin.
	devPasswordFile = "admin-password"

	// The administrator of a development server has the name that the guides use.
	devAdmin      = "dana"
	devAdminEmail = devAdmin + "@example.org"
)

// runProject runs the nodes and keeps p deployed on them, until the command is interrupted.
func (d *devCluster) runProject(cmd *cobra.Command, p *client.Project) error {
	if running := p.DevServer(); running != nil && respondsOK(cmd.Context(), &http.Client{Timeout: client.RequestTimeout}, running.URL+"/status") {
		return fmt.Errorf(`"trellis dev" already runs this project at %s (process %d)`, running.URL, running.PID)
	}
	settings, err := serve.NodeSettings("base-url", "domain", "trusted-proxies", "metrics-addr", "mail-spool")
	if err != nil {
		return err
	}
	if metrics := settings["metrics-addr"]; settings["base-url"]+settings["domain"]+settings["trusted-proxies"] != "" || (metrics != "" && !server.IsLoopback(metrics)) {
		return errors.New(`base-url, domain, trusted-proxies and a non-loopback metrics-addr must not be set, because this server lets functions and webhooks reach this machine; to expose a server, use "trellis serve" and "trellis deploy --watch"`)
	}
	if !cmd.Flags().Changed("data-dir") {
		d.dataDir = p.Path(client.DevDir)
	}
	existing, _ := fs.Glob(os.DirFS(d.dataDir), "node-[1-5]") // The pattern is valid.
	if !cmd.Flags().Changed("nodes") {
		d.nodes = max(1, len(existing))
	} else if len(existing) > 0 && len(existing) != d.nodes {
		return fmt.Errorf("--nodes must be %d for the data in %s; to start another cluster, add --data-dir %s", len(existing), d.dataDir, p.Path(client.DevDir, "cluster"))
	}
	target, err := p.Environment(client.LocalEnvironment)
	if err != nil {
		return err
	}
	if strings.ContainsAny(target.Org, `*,"`) { // These characters have a meaning in --functions-orgs.
		return fmt.Errorf("the organization of the local environment must not contain an asterisk, a comma or a quote (got %q)", target.Org)
	}
	s := &devSession{cmd: cmd, mailDir: p.Path(client.DevDir, "mail"), projectOrg: target.Org, passwordFile: filepath.Join(d.dataDir, devPasswordFile)}
	// An empty password file marks a data directory whose setup has not finished. Until then, any
	// client could register the project's organization, so its name must not be approved. It may run
	// functions anyway, because the superuser creates it as the first one.
	if len(existing) == 0 {
		if err := errors.Join(os.MkdirAll(d.dataDir, 0o700), os.WriteFile(s.passwordFile, nil, 0o600)); err != nil {
			return err
		}
	}
	info, err := os.Stat(s.passwordFile)
	s.isNew = err == nil && info.Size() == 0
	if !s.isNew {
		d.functionsOrgs = append(d.functionsOrgs, target.Org)
	}
	if err := errors.Join(os.MkdirAll(s.mailDir, 0o700), os.WriteFile(p.Path(client.DevDir, ".gitignore"), []byte("*\n"), 0o600)); err != nil {
		return err
	}
	if settings["mail-spool"] != "" {
		s.mailDir = settings["mail-spool"]
	}
	s.Client = client.Client{URL: "http://" + d.addr(0, 0), ContentType: "application/json", Project: p, Env: client.LocalEnvironment}
	d.standalone = d.nodes == 1
	d.localWebhooks = true
	d.onReady = s.run
	d.env = []string{
		serve.VariableOf("mail-spool") + "=" + s.mailDir,
		serve.VariableOf("mail-from") + "=noreply@example.org",
		serve.VariableOf("public-registration") + "=false", // Every organization's webhooks can reach this machine.
	}
	return d.run(cmd.Context())
}

// devSession keeps a project deployed on its development server.
type devSession struct {
	functionsClient
	cmd     *cobra.Command
	mailDir string
	secrets map[string]string // the secrets that this session has stored in the application

	projectOrg   string // the project's organization when the nodes started, which may run functions
	isNew        bool   // whether devAdmin and projectOrg have yet to be created
	passwordFile string
	password     string // the password of devAdmin
}

func (s *devSession) run(ctx context.Context, superuserPassword string) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	var mailer sync.WaitGroup
	defer mailer.Wait()
	defer cancel()
	s.cmd.SetContext(ctx)
	if s.UserToken, err = s.SignIn(ctx, serve.Defaults.Accounts.SuperuserName, superuserPassword, url.Values{"renewable": {"true"}}); err != nil {
		return fmt.Errorf("sign in as the superuser: %w", err)
	}
	if err := s.ensureAdmin(ctx); err != nil {
		return fmt.Errorf("set up the administrator %s: %w", devAdmin, err)
	}
	path := s.Project.Path(client.DevDir, client.DevServerFile)
	if err := (&client.Credential{URL: s.URL, Token: s.UserToken, PID: os.Getpid()}).Write(path); err != nil {
		return err
	}
	defer os.Remove(path) //nolint:errcheck // Other commands ignore a leftover file.
	mailer.Go(followEmails(ctx, s.mailDir, s.cmd.OutOrStdout()))

	// The watcher reads the application's logs first. It repeats this call, and prints its error.
	_ = s.prepare(s.Project)
	ready := false
	before := func(d *deployment, p *client.Project) error {
		d.isDevServer = true
		return s.prepare(p)
	}
	return s.watchProject(s.cmd, before, func(p *client.Project) {
		if !ready && ctx.Err() == nil {
			s.printReady(p)
			ready = true
		}
	})
}

// ensureAdmin creates devAdmin with a generated password, or reads the password of an earlier run.
// In a new data directory, it also creates the project's organization. It writes the file last.
func (s *devSession) ensureAdmin(ctx context.Context) error {
	stored, _ := os.ReadFile(s.passwordFile) // An unreadable password is replaced.
	s.password = strings.TrimSpace(string(stored))
	if s.password != "" {
		return nil
	}
	s.password = rand.Text()
	exists, err := s.replacePassword(ctx)
	if err == nil && !exists {
		admin := map[string]string{"username": devAdmin, "name": "Dana Roe", "email": devAdminEmail, "password": s.password}
		err = s.Exchange(ctx, client.RequestTimeout, http.MethodPost, "/management/users", admin, nil)
	}
	if err == nil && s.isNew {
		err = s.createOrganization(s.projectOrg)
	}
	if s.isNew && hasStatus(err, http.StatusBadRequest) {
		return fmt.Errorf("%w; if another client or an interrupted start has used the name, delete %s", err, filepath.Dir(s.passwordFile))
	}
	if err != nil {
		return err
	}
	return os.WriteFile(s.passwordFile, []byte(s.password+"\n"), 0o600)
}

// replacePassword sets the password of an existing devAdmin, which revokes the account's tokens,
// and reports whether the account exists. Release 0.3.0 created it with a published password.
func (s *devSession) replacePassword(ctx context.Context) (exists bool, err error) {
	if s.isNew { // An account with this name would belong to another client.
		return false, nil
	}
	for _, name := range []string{devAdmin, devAdminEmail} { // The developer may have changed one of them.
		err := s.Exchange(ctx, client.RequestTimeout, http.MethodPut, "/management/users/"+name+"/password", map[string]string{"newpassword": s.password}, nil)
		if !hasStatus(err, http.StatusNotFound) {
			return true, err
		}
	}
	return false, nil
}

func (s *devSession) createOrganization(name string) error {
	return s.Exchange(s.cmd.Context(), client.RequestTimeout, http.MethodPost, "/management/users/"+devAdmin+"/orgs", map[string]string{"organization": name}, nil)
}

// ensureOrganization creates the named organization for devAdmin, unless it exists.
func (s *devSession) ensureOrganization(name string) error {
	err := s.Do(s.cmd.Context(), http.MethodGet, "/management/orgs/"+url.PathEscape(name), nil)
	if hasStatus(err, http.StatusBadRequest) { // As in Usergrid, the status is not 404.
		err = s.createOrganization(name)
	}
	if err != nil {
		return fmt.Errorf("create organization %s: %w", name, err)
	}
	return nil
}

// prepare creates the local environment's application if necessary, and stores its secrets.
func (s *devSession) prepare(p *client.Project) error {
	target, err := p.Environment(client.LocalEnvironment)
	if err != nil {
		return err
	}
	if target.Org != s.projectOrg {
		return fmt.Errorf(`the organization of the local environment has changed from %s to %s; restart "trellis dev" to use it`, s.projectOrg, target.Org)
	}
	if target.Org != s.Org || target.App != s.App {
		s.Org = target.Org
		s.App = target.App
		s.secrets = nil
	}
	if err := s.ensureOrganization(s.Org); err != nil {
		return err
	}
	d := newDeployment(s.cmd, &s.functionsClient)
	d.create = true
	if d.settings, err = projectSettings(p, client.LocalEnvironment, true); err != nil {
		return err
	}
	if err := d.ensureApplication(s.cmd.Context()); err != nil {
		return err
	}
	return s.storeSecrets(p)
}

// storeSecrets applies the changes to the file of local secrets. It keeps secrets that were set in
// another way. An empty value counts as missing.
func (s *devSession) storeSecrets(p *client.Project) error {
	secrets, err := p.LocalSecrets()
	if err != nil {
		return err
	}
	// Other tools read the same file, and accept more names.
	maps.DeleteFunc(secrets, func(name, _ string) bool { return !client.SecretName.MatchString(name) })
	if s.secrets == nil {
		s.secrets = map[string]string{}
	}
	for _, name := range slices.AppendSeq(slices.Sorted(maps.Keys(secrets)), maps.Keys(s.secrets)) {
		switch value := secrets[name]; value {
		case s.secrets[name]:
			continue
		case "":
			err = s.manage(s.cmd.Context(), http.MethodDelete, "/secrets/"+name, nil, nil)
		default:
			err = s.manage(s.cmd.Context(), http.MethodPut, "/secrets/"+name, map[string]string{"value": value}, nil)
		}
		if err != nil && !hasStatus(err, http.StatusNotFound) {
			return fmt.Errorf("update secret %s: %w", name, err)
		}
		s.secrets[name] = secrets[name]
	}
	return nil
}

func (s *devSession) printReady(p *client.Project) {
	base := strings.Replace(s.URL, "127.0.0.1", "localhost", 1)
	text := "\n"
	if p.SiteDir() != "" {
		text += "  Site    " + strings.Replace(base, "//", "//"+s.App+"."+s.Org+".", 1) + "/\n"
	}
	text += fmt.Sprintf("  API     %s/%s/%s\n  Guides  %[1]s/docs\n", base, s.Org, s.App)
	text += fmt.Sprintf("  Portal  %s%s#/%s/%s (username %s, password %s)\n", base, server.PortalPath, s.Org, s.App, devAdmin, s.password)
	fmt.Fprintln(s.cmd.OutOrStdout(), text+"\nReady. Save a file to deploy it, or press Ctrl-C to stop.")
}
