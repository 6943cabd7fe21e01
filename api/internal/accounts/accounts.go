package accounts

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api/internal/accounts/pages"
	"github.com/trellisdb/trellis/api/internal/accounts/throttle"
	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/email"
	"github.com/trellisdb/trellis/api/internal/password"
	"github.com/trellisdb/trellis/api/internal/redirect"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Config configures password rules, token lifetimes, registration and the hosted pages.
type Config struct {
	password.Config

	Policy, AdminPolicy password.Policy // password policies for application users and for admin users
	MaxTokenMillis      int64           // default and maximum token lifetime, in milliseconds
	SuperuserName       string          // superuser's username, or empty for no superuser; see [Accounts.EnsureSuperuser]
	// ResetSuperuserMFA removes the superuser's second factor when a new value of the
	// superuser-password setting takes effect.
	ResetSuperuserMFA bool

	PublicRegistration bool // if false, only the superuser can register admin users and organizations
	Registration       Registration
	// LegacyApproval reproduces a Usergrid behavior: if an application requires an administrator's
	// approval but no email confirmation, its users can sign in without being approved.
	LegacyApproval bool

	// KeepTokens makes password changes behave as in Usergrid: a user's access tokens stay valid,
	// and the user's PIN stays valid even if an administrator makes the change. A password reset
	// through an email link still revokes the tokens and the PIN.
	KeepTokens bool
	PinSignIn  bool // allows application users to sign in with a PIN

	// LoginURL is the sign-in link on the page that confirms a password reset. If it is empty, the
	// page has no link.
	LoginURL string
	// ChallengeJSONRequests requires a solved CAPTCHA in password reset requests that are sent as
	// JSON. By default, only the HTML form requires one.
	ChallengeJSONRequests bool
	// RevealAccounts lets the response to a password reset request reveal whether the account
	// exists.
	RevealAccounts bool
	// Views maps the name of a hosted page, such as "management.users.user.activate", to a URL. The
	// client is redirected to that URL instead of receiving the built-in page.
	Views     map[string]string
	Redirects redirect.Allow // redirect URIs allowed at /management/authorize

	MailLimits MailLimits
	// TemplateOrganizations lists the names or UUIDs of the organizations whose applications may
	// have their own email templates, or "*" for all. If it is empty, only the first one may.
	TemplateOrganizations []string
}

// DefaultConfig returns a working configuration without a superuser.
func DefaultConfig() Config {
	return Config{
		Config: password.DefaultConfig(), Policy: password.DefaultPolicy(), AdminPolicy: password.DefaultPolicy(),
		MaxTokenMillis: 7 * 24 * 3600 * 1000, PublicRegistration: true, PinSignIn: true,
		MailLimits: MailLimits{PerClient: 200, PerApplication: 1000},
	}
}

// Registration specifies the approval and confirmation steps that new admin users and organizations
// must complete, and which notifications are sent.
type Registration struct {
	ApproveOrganizations, ConfirmOrganizations bool
	ApproveAdmins, ConfirmAdmins               bool
	NotifyAdmins                               bool // notify admin users when they are activated
	NotifyOfOrganizations, NotifyOfAdmins      bool // notify the operator of new organizations and admin users
	// Operator is the email address of the server's operator. OrganizationOperator and
	// AdminOperator, if set, override it for emails about organizations and about admin users,
	// respectively. If no address is set, no emails are sent to the operator.
	Operator, OrganizationOperator, AdminOperator string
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
func (r *Registration) AdminApprover() string { return firstNonBlank(r.AdminOperator, r.Operator) }

func firstNonBlank(values ...string) string {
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
}

// Recipient is the display name and address of an email recipient.
type Recipient struct {
	Name, Address string
	role          recipientRole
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
	Cluster           cluster.Node
	Key               [32]byte         // cluster master key
	SigningKeys       auth.SigningKeys // keys for sign-in challenges and emailed codes
	Directory         *directory.Directory
	Passwords         *password.Checker
	Mailer            Mailer
	Pages             *pages.Site
	Services          []Service         // server-wide identity providers; may be empty
	IdentityProviders IdentityProviders // client for per-application identity providers; nil disables them
	Log               *slog.Logger
	BaseURL           string // configured public URL of the server; may be empty

	// AuditMFAReset, if not nil, is called after a setting has removed the superuser's second factor.
	AuditMFAReset func()

	// Metrics is the registry for the package's metrics. It may be nil.
	Metrics prometheus.Registerer
}

// IdentityProviders communicates with the identity providers that applications have configured. It
// accepts only tokens issued for one of the application's client IDs. Unless noted otherwise, its
// methods return the same errors as [Service.Check].
type IdentityProviders interface {
	// Check verifies a token with the provider and returns the identity of its owner.
	Check(ctx context.Context, p *Provider, token string) (ExternalIdentity, error)
	// Acceptable returns an IllegalArgument error if the server is not allowed to connect to the
	// provider's address.
	Acceptable(ctx context.Context, p *Provider) error
	// Address returns the provider's authorization URL. After sign-in, the provider redirects the
	// browser to redirectURI.
	Address(ctx context.Context, p *Provider, redirectURI string, a *pages.AuthRequest) (string, error)
	// Exchange exchanges an authorization code for the identity of the user who signed in. code and
	// iss are the callback parameters; iss is empty if the provider did not send it.
	Exchange(ctx context.Context, p *Provider, redirectURI string, a *pages.AuthRequest, code, iss string) (ExternalIdentity, error)
}

// Accounts creates and updates accounts and serves the account endpoints. It is safe for concurrent
// use.
type Accounts struct {
	Config Config // read-only after New

	auditMFAReset func()

	cluster       cluster.Node
	dir           *directory.Directory
	tokenKey      auth.Key
	challengeKeys auth.SigningKeys
	codeKeys      auth.SigningKeys
	passwords     *password.Checker
	mailThrottle  *throttle.Throttle // limits emails requested by unauthenticated clients
	nameProbes    *throttle.Window   // counts, per IP address, attempts to register a name that is already in use
	mailLimiter   *mailLimiter
	mailer        Mailer
	pages         *pages.Site
	services      []Service
	providers     IdentityProviders
	log           *slog.Logger
	baseURL       string
	signIns       *prometheus.CounterVec

	anonymousLimit *throttle.Window // counts the anonymous users created per IP address
	anonymousLocks []chan struct{}  // locks for creating anonymous users, indexed by application number
}

// These constants limit the number of emails that unauthenticated clients can request before they
// are throttled. One limit applies per account and the other per client IP address.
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
	locks := make([]chan struct{}, 16)
	for i := range locks {
		locks[i] = make(chan struct{}, 1)
	}
	return &Accounts{
		anonymousLimit: throttle.NewWindow(anonymousPerHour, time.Hour, cfg.MaxTracked), anonymousLocks: locks,
		Config: cfg, cluster: p.Cluster, auditMFAReset: p.AuditMFAReset, dir: p.Directory, tokenKey: auth.DeriveKey(p.Key, "token"), passwords: p.Passwords,
		mailThrottle: throttle.New(mailsPerAccount, mailsPerClientIP, time.Hour, cfg.MaxTracked),
		nameProbes:   throttle.NewWindow(maxTakenNames, time.Minute, cfg.MaxTracked),
		mailLimiter:  newMailLimiter(maxBuckets, p.Metrics),
		mailer:       p.Mailer, pages: p.Pages, services: p.Services, providers: p.IdentityProviders, log: p.Log.With("part", "accounts"),
		challengeKeys: p.SigningKeys.Derive("sign-in challenge"), codeKeys: p.SigningKeys.Derive("emailed code"),
		baseURL: p.BaseURL, signIns: newSignInCounter(p.Metrics),
	}, nil
}

// do proposes a command that is not subject to row-level rules. It returns a rejection as an error.
func (s *Accounts) do(ctx context.Context, app entity.AppID, op command.Op) (command.Outcome, error) {
	return cluster.Do(ctx, s.cluster, command.Unrestricted(), app, op)
}
