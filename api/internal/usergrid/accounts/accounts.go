package accounts

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/email"
	"github.com/trellisdb/trellis/api/internal/base/password"
	"github.com/trellisdb/trellis/api/internal/base/redirect"
	"github.com/trellisdb/trellis/api/internal/base/throttle"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/setting"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Config configures password rules, token lifetimes, registration and the hosted pages.
type Config struct {
	password.Config

	Policy       password.Policy // for application users
	AdminPolicy  password.AdminPolicy
	Registration Registration
	MailLimits   MailLimits

	// If SuperuserName is empty, there is no superuser; see adminusers.EnsureSuperuser.
	SuperuserName     string `key:"superuser-name,noflag" default:"superuser" help:"the username of the superuser"`
	ResetSuperuserMFA bool   `key:"superuser-reset-mfa,noflag" help:"removes the superuser's second factor when a new value of superuser-password takes effect"`

	MaxAdmins int `key:"max-admins,noflag" default:"10000" range:"1," help:"number of administrators beyond which only the superuser can create more"`

	// Exposed reports whether other machines can reach the server; see [Accounts.IsOwnerOf].
	Exposed bool

	// These report whether the operator has set password-min-length and pin-sign-in, which then
	// replace the stricter defaults of owner applications.
	ExplicitMinLength, ExplicitPinSignIn bool

	PublicRegistration bool `key:"public-registration,noflag" default:"true" help:"lets any client register administrators and organizations; the default is false if the server is reachable from other machines"`
	LegacyApproval     bool `key:"users-legacy-approval,noflag" help:"lets application users sign in before an administrator has approved them, as Usergrid does, provided that approval is the only remaining requirement"`
	PinSignIn          bool `key:"pin-sign-in,noflag" default:"true" help:"lets application users sign in with a PIN; unless it is set explicitly, an owner application must also enable PINs before a user can get one"`
	RevealAccounts     bool `key:"reveal-accounts,noflag" help:"lets password reset and activation routes reveal whether an account exists"`
	// KeepTokens also keeps a user's PIN valid if an administrator changes the password. A password
	// reset through an email link still revokes the tokens and the PIN.
	KeepTokens bool `key:"keep-tokens,noflag" help:"keeps access tokens valid after a password change, as Usergrid does"`

	LoginURL  string         `key:"login-url,noflag" help:"the sign-in URL that the password reset page links to"`
	Views     Views          `key:"views,noflag" help:"lists PAGE=URL pairs, each of which redirects a built-in web page to an external URL"`
	Redirects redirect.Allow `key:"allow-redirects,noflag" help:"lists the URIs, hosts and schemes to which /management/authorize may redirect"`

	TemplateOrganizations []string `key:"mail-template-orgs,noflag" help:"lists the names or UUIDs of the organizations that may set email templates, or * for all. On an exposed server, the default is the first organization. On a loopback server, it is functions-orgs, and the organization that was created with the setup link is also allowed"`

	MaxTokenMillis int64 // default and maximum token lifetime, in milliseconds
	// ChallengeJSONRequests requires a solved CAPTCHA in password reset requests that are sent as
	// JSON. By default, only the HTML form requires one.
	ChallengeJSONRequests bool
}

// DefaultConfig returns the default configuration.
func DefaultConfig() Config {
	return setting.WithDefaults(Config{
		Config:         password.DefaultConfig(),
		Policy:         password.DefaultPolicy(),
		AdminPolicy:    password.AdminPolicy{MaxBytes: password.MaxBytes},
		MaxTokenMillis: 7 * 24 * 3600 * 1000,
	})
}

// Views maps the name of a hosted page, such as "management.users.user.activate", to a URL. The
// client is redirected to that URL instead of receiving the built-in page.
type Views map[string]string

// ParseList implements [setting.ListParser]. Each entry has the form PAGE=URL.
func (v *Views) ParseList(entries []string) error {
	*v = Views{}
	for _, entry := range entries {
		name, address, _ := strings.Cut(entry, "=")
		name = strings.TrimPrefix(strings.TrimSpace(name), "usergrid.view.")
		if name == "" || (!strings.HasPrefix(address, "https://") && !strings.HasPrefix(address, "http://")) {
			return fmt.Errorf("entries must have the form PAGE=URL (got %q)", entry)
		}
		(*v)[name] = address
	}
	return nil
}

// Registration specifies the approval and confirmation steps that new admin users and organizations
// must complete, and which notifications are sent.
type Registration struct {
	ApproveOrganizations  bool `key:"approve-organizations,noflag" help:"requires the operator to approve each new organization"`
	ConfirmOrganizations  bool `key:"confirm-organizations,noflag" help:"requires the owner to confirm a new organization by email"`
	ApproveAdmins         bool `key:"approve-admins,noflag" help:"requires the operator to approve each new administrator"`
	ConfirmAdmins         bool `key:"confirm-admins,noflag" help:"requires new administrators to verify their email address"`
	NotifyAdmins          bool `key:"notify-admins,noflag" help:"sends an email to an administrator whose account has been activated"`
	NotifyOfOrganizations bool `key:"notify-of-organizations,noflag" help:"notifies the operator of each new organization"`
	NotifyOfAdmins        bool `key:"notify-of-admins,noflag" help:"notifies the operator of each new administrator"`

	// If no address is set, no emails are sent to the operator.
	Operator             string `key:"operator-email,noflag" help:"the email address that receives approval requests and notifications"`
	OrganizationOperator string `key:"operator-email-organizations,noflag" help:"overrides operator-email for emails about organizations"`
	AdminOperator        string `key:"operator-email-admins,noflag" help:"overrides operator-email for emails about administrators"`
}

// OrganizationsOpen reports whether new organizations are active immediately, without approval or
// confirmation.
func (r *Registration) OrganizationsOpen() bool {
	return !r.ApproveOrganizations && !r.ConfirmOrganizations
}

// AdminsOpen reports whether new admin users can sign in immediately, without approval or
// confirmation.
func (r *Registration) AdminsOpen() bool { return !r.ApproveAdmins && !r.ConfirmAdmins }

// AdminApprover returns the email address that receives approval requests for new admin users.
func (r *Registration) AdminApprover() string { return FirstNonBlank(r.AdminOperator, r.Operator) }

// FirstNonBlank returns the first value that contains more than white space, or "".
func FirstNonBlank(values ...string) string {
	for _, t := range values {
		if strings.TrimSpace(t) != "" {
			return t
		}
	}
	return ""
}

// Mailer creates the durable tasks that send emails.
type Mailer interface {
	// Task returns a task that sends m, which must have at most 100 recipients. It returns an error
	// if the template key is unknown or a required variable is missing.
	Task(m Mail) (command.NewTask, error)
}

// Mail describes an email to send: its template key, its recipients and its template variables.
type Mail struct {
	Key       string
	To        []Recipient
	Variables map[string]string
	Branding  email.Branding
	Audience  email.Audience
}

// Recipient is the display name and address of an email recipient.
type Recipient struct {
	Name, Address string
	user          *directory.Account // account whose language applies; may be nil
	greeted       bool               // whether a template may use the name of user
	role          recipientRole
	noticeOf      entity.ID   // for a security notice, the account that has changed
	changed       noticeTopic // for a security notice, what has changed
	proven        bool        // whether the account has proven Address
	named         bool        // whether Address is the account's email property
	addressee     bool        // whether [directory.Directory.Addressee] finds the account by Address
}

// recipientRole determines which per-recipient limits apply to an email.
type recipientRole byte

const (
	_ recipientRole = iota // the recipient owns the account that the email is about
	// An approver is a recipient who approves new accounts and receives an email about another
	// user's account.
	approver
	verifiedApprover // an approver whose address has been verified, or was configured by the operator
)

// Parts holds the dependencies of [Accounts]. All fields are required unless noted otherwise.
type Parts struct {
	Cluster     cluster.Node     // must validate schemas and run hooks
	Key         [32]byte         // cluster master key
	SigningKeys auth.SigningKeys // keys for sign-in challenges
	Directory   *directory.Directory
	Passwords   *password.Checker
	Mailer      Mailer
	Pages       *pages.Site
	Log         *slog.Logger
	BaseURL     string // configured public URL of the server; may be empty

	// CheckUsername returns an error if the data API reserves a username of application users.
	CheckUsername func(username string) error

	// Metrics is the registry for the package's metrics. It may be nil.
	Metrics prometheus.Registerer
}

// Accounts creates and updates accounts and serves the account endpoints. It is safe for concurrent
// use.
type Accounts struct {
	Config Config // read-only after New

	// The subpackages share these dependencies, most of which come from [Parts]. They must not be
	// replaced after New.
	// AuditMFAReset, if not nil, is called after a setting has removed the superuser's second factor.
	AuditMFAReset func()
	CheckUsername func(username string) error
	Cluster       cluster.Node
	Directory     *directory.Directory
	Passwords     *password.Checker
	MailThrottle  *throttle.Throttle // limits emails requested by unauthenticated clients
	NameProbes    *throttle.Window   // counts, per IP address, attempts to register a name that is already in use
	Log           *slog.Logger
	BaseURL       string

	tokenKey      auth.Key
	challengeKeys auth.SigningKeys
	mailLimiter   *mailLimiter
	mailer        Mailer
	pages         *pages.Site
	signIns       *prometheus.CounterVec

	// The sign-in methods register these before the server serves requests; see methods.go.
	grantTypes        map[string]GrantType
	pageMethods       []PageMethod
	secondFactorForms *SecondFactorForms // may be nil
	passkeyForm       PasskeyForm        // may be nil
}

// These constants limit the number of emails that unauthenticated clients can request before they
// are throttled. Both apply per client IP address, the first one for each account.
const (
	mailsPerAccount  = 3
	mailsPerClientIP = 20
)

// maxTakenNames is the number of times per minute that an IP address may try to register a name
// that is already in use.
const maxTakenNames = 60

// New returns an Accounts, or an error if cfg is invalid. The result does not need to be closed.
func New(cfg Config, p Parts) (*Accounts, error) {
	if cfg.MaxTokenMillis < 1 {
		return nil, fmt.Errorf("accounts: maximum token lifetime must be at least 1ms (got %dms)", cfg.MaxTokenMillis)
	}
	return &Accounts{
		Config: cfg, Cluster: p.Cluster, Directory: p.Directory, tokenKey: auth.DeriveKey(p.Key, "token"), Passwords: p.Passwords,
		MailThrottle: throttle.New(mailsPerAccount, mailsPerClientIP, time.Hour, cfg.MaxTracked),
		NameProbes:   throttle.NewWindow(maxTakenNames, time.Minute, cfg.MaxTracked),
		mailLimiter:  newMailLimiter(maxBuckets, p.Metrics),
		mailer:       p.Mailer, pages: p.Pages, Log: p.Log.With("part", "accounts"),
		challengeKeys: p.SigningKeys.Derive("sign-in challenge"), CheckUsername: p.CheckUsername,
		BaseURL: p.BaseURL, signIns: newSignInCounter(p.Metrics),
	}, nil
}

// Do proposes a command that is not subject to row-level rules. It returns a rejection as an error.
func (s *Accounts) Do(ctx context.Context, app entity.AppID, op command.Op) (command.Outcome, error) {
	return cluster.Do(ctx, s.Cluster, command.Unrestricted(), app, op)
}

// ForExport returns an Accounts that can only read the settings of applications. It serves exports
// of a restored state, for which no server is running.
func ForExport(node cluster.Node, dir *directory.Directory) *Accounts {
	return &Accounts{Cluster: node, Directory: dir}
}
