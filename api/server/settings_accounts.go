package server

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"strings"

	"github.com/trellisdb/trellis/api/internal/accounts"
	"github.com/trellisdb/trellis/api/internal/accounts/pages/challenge"
	"github.com/trellisdb/trellis/api/internal/email"
	"github.com/trellisdb/trellis/api/internal/management"
	"github.com/trellisdb/trellis/api/internal/redirect"
)

// AccountSettings holds the settings for accounts and email. They have no command-line flags, and
// are read from the environment or the configuration file.
type AccountSettings struct {
	// PublicRegistration lets any client register administrators and organizations; the default is
	// false if the server is reachable from other machines.
	PublicRegistration bool `koanf:"public-registration"`

	// ApproveOrganizations requires the operator to approve each new organization.
	ApproveOrganizations bool `koanf:"approve-organizations"`
	// ConfirmOrganizations requires the owner to confirm a new organization by email.
	ConfirmOrganizations bool `koanf:"confirm-organizations"`
	// ApproveAdmins requires the operator to approve each new administrator.
	ApproveAdmins bool `koanf:"approve-admins"`
	// ConfirmAdmins requires new administrators to verify their email address.
	ConfirmAdmins bool `koanf:"confirm-admins"`

	// NotifyAdmins sends an email to an administrator whose account has been activated.
	NotifyAdmins bool `koanf:"notify-admins"`
	// NotifyOfOrganizations notifies the operator of each new organization.
	NotifyOfOrganizations bool `koanf:"notify-of-organizations"`
	// NotifyOfAdmins notifies the operator of each new administrator.
	NotifyOfAdmins bool `koanf:"notify-of-admins"`

	// Operator is the email address that receives approval requests and notifications.
	Operator string `koanf:"operator-email"`
	// OrganizationOperator overrides operator-email for emails about organizations.
	OrganizationOperator string `koanf:"operator-email-organizations"`
	// AdminOperator overrides operator-email for emails about administrators.
	AdminOperator string `koanf:"operator-email-admins"`

	// KeepTokens keeps access tokens valid after a password change, as Usergrid does.
	KeepTokens bool `koanf:"keep-tokens"`
	// PinSignIn lets application users sign in with a PIN.
	PinSignIn bool `koanf:"pin-sign-in"`
	// RevealAccounts lets password reset and activation routes reveal whether an account exists.
	RevealAccounts bool `koanf:"reveal-accounts"`
	// DeleteUnconfirmed allows a request to delete an application without supplying the
	// application's name as confirmation.
	DeleteUnconfirmed bool `koanf:"delete-unconfirmed"`
	// LegacyApproval lets application users sign in before an administrator has approved them, as
	// Usergrid does, provided that approval is the only remaining requirement.
	LegacyApproval bool `koanf:"users-legacy-approval"`

	// TestAccount creates a test organization, administrator and application at startup.
	TestAccount bool `koanf:"setup-test-account"`
	// TestOrganization is the name of the test organization.
	TestOrganization string `koanf:"test-account-organization"`
	// TestApplication is the name of the test application.
	TestApplication string `koanf:"test-account-app"`
	// TestUsername is the username of the test administrator.
	TestUsername string `koanf:"test-account-username"`
	// TestName is the full name of the test administrator.
	TestName string `koanf:"test-account-name"`
	// TestEmail is the email address of the test administrator.
	TestEmail string `koanf:"test-account-email"`
	// TestAccountPassword is the password of the test administrator; setup-test-account requires
	// it.
	TestAccountPassword string `koanf:"test-account-password"`

	// LoginURL is the sign-in URL that the password reset page links to.
	LoginURL string `koanf:"login-url"`
	// Views lists PAGE=URL pairs, each of which redirects a built-in web page to an external URL.
	Views []string `koanf:"views"`
	// AllowRedirects lists the URIs, hosts and schemes to which /management/authorize may
	// redirect.
	AllowRedirects []string `koanf:"allow-redirects"`

	// PasswordLength is the minimum length of an application user's password.
	PasswordLength int `koanf:"password-min-length"`
	// PasswordUppercase is the minimum number of uppercase letters in an application user's
	// password.
	PasswordUppercase int `koanf:"password-min-uppercase"`
	// PasswordDigits is the minimum number of digits in an application user's password.
	PasswordDigits int `koanf:"password-min-digits"`
	// PasswordSpecial is the minimum number of special characters in an application user's
	// password.
	PasswordSpecial int `koanf:"password-min-special"`
	// AdminPasswordLength is the minimum length of an administrator's password; the default is 8 if
	// the server is reachable from other machines.
	AdminPasswordLength int `koanf:"admin-password-min-length"`
	// AdminPasswordUpper is the minimum number of uppercase letters in an administrator's
	// password.
	AdminPasswordUpper int `koanf:"admin-password-min-uppercase"`
	// AdminPasswordDigits is the minimum number of digits in an administrator's password.
	AdminPasswordDigits int `koanf:"admin-password-min-digits"`
	// AdminPasswordSpecial is the minimum number of special characters in an administrator's
	// password.
	AdminPasswordSpecial int `koanf:"admin-password-min-special"`

	// MailFrom is the sender address of emails.
	MailFrom string `koanf:"mail-from"`
	// MailTemplates is a directory of templates that override the built-in emails.
	MailTemplates string `koanf:"mail-templates"`
	// MailTemplateOrgs lists the names or UUIDs of the organizations that may set email templates,
	// or * for all. By default, only the first organization may.
	MailTemplateOrgs []string `koanf:"mail-template-orgs"`
	// MailSpool is a directory to which emails are written instead of being sent.
	MailSpool string `koanf:"mail-spool"`
	// MailPerClient limits the number of emails that one client can trigger per hour on each node.
	MailPerClient int `koanf:"mail-per-client"`
	// MailPerApp limits the number of emails that one application can trigger per hour on each
	// node.
	MailPerApp int `koanf:"mail-per-application"`
	// SMTPHost is the host name of the SMTP server.
	SMTPHost string `koanf:"smtp-host"`
	// SMTPPort is the port of the SMTP server.
	SMTPPort int `koanf:"smtp-port"`
	// SMTPSecurity is the encryption of SMTP connections: tls, starttls, opportunistic or none.
	SMTPSecurity string `koanf:"smtp-security"`
	// SMTPUsername is the username for SMTP authentication.
	SMTPUsername string `koanf:"smtp-username"`
	// SMTPPassword is the password for SMTP authentication.
	SMTPPassword string `koanf:"smtp-password"`
	// SMTPHello is the host name sent in the SMTP EHLO command.
	SMTPHello string `koanf:"smtp-hello"`

	// FacebookURL overrides the base URL of the Facebook Graph API.
	FacebookURL string `koanf:"facebook-url"`
	// FacebookAppID is the Facebook app ID used by applications that do not configure their own.
	FacebookAppID string `koanf:"facebook-app-id"`
	// FacebookAppSecret is the secret of the Facebook app.
	FacebookAppSecret string `koanf:"facebook-app-secret"`
	// FoursquareURL is the base URL of the Foursquare API; it requires accept-foreign-tokens.
	FoursquareURL string `koanf:"foursquare-url"`
	// PingURL is the URL of a PingIdentity userinfo endpoint; it requires accept-foreign-tokens.
	PingURL string `koanf:"pingident-url"`
	// ForeignTokens allows sign-in through identity providers whose tokens do not identify the
	// OAuth client for which they were issued.
	ForeignTokens bool `koanf:"accept-foreign-tokens"`
	// OIDCIssuer is the OpenID Connect issuer used by applications that do not configure their own.
	OIDCIssuer string `koanf:"oidc-issuer"`
	// OIDCClients lists the client IDs accepted in ID tokens from oidc-issuer.
	OIDCClients []string `koanf:"oidc-client-ids"`
	// OIDCAllowPrivate lets applications use OpenID Connect issuers on private networks.
	OIDCAllowPrivate bool `koanf:"oidc-allow-private"`

	// RecaptchaPublic is the reCAPTCHA site key for password reset requests.
	RecaptchaPublic string `koanf:"recaptcha-public-key"`
	// RecaptchaPrivate is the reCAPTCHA secret key.
	RecaptchaPrivate string `koanf:"recaptcha-private-key"`
}

func defaultAccounts() AccountSettings {
	ac, smtp := accounts.DefaultConfig(), email.DefaultSMTPConfig()
	test := management.DefaultTestAccount()
	return AccountSettings{
		PublicRegistration: ac.PublicRegistration, PinSignIn: ac.PinSignIn,
		PasswordLength: ac.Policy.MinLength, AdminPasswordLength: ac.AdminPolicy.MinLength,
		MailPerClient: ac.MailLimits.PerClient, MailPerApp: ac.MailLimits.PerApplication,
		SMTPPort: smtp.Port, SMTPSecurity: string(smtp.Security), SMTPHello: smtp.Hello,
		TestOrganization: test.Organization, TestApplication: test.Application, TestUsername: test.Username, TestName: test.Name, TestEmail: test.Email,
	}
}

// testAccount returns the test account, or nil if it is disabled.
func (c *AccountSettings) testAccount() *management.TestAccount {
	if !c.TestAccount {
		return nil
	}
	return &management.TestAccount{
		Organization: c.TestOrganization, Application: c.TestApplication,
		Username: c.TestUsername, Name: c.TestName, Email: c.TestEmail, Password: c.TestAccountPassword,
	}
}

func (c *AccountSettings) check(baseURL string) error {
	switch {
	case c.MailPerClient < 0 || c.MailPerClient > 1e9:
		return fmt.Errorf("mail-per-client must be between 0 and 1000000000 (got %d)", c.MailPerClient)
	case c.MailPerApp < 0 || c.MailPerApp > 1e9:
		return fmt.Errorf("mail-per-application must be between 0 and 1000000000 (got %d)", c.MailPerApp)
	case c.SMTPHost != "" && c.MailSpool != "":
		return fmt.Errorf("smtp-host and mail-spool must not both be set")
	case (c.SMTPHost != "" || c.MailSpool != "") && c.MailFrom == "":
		return fmt.Errorf("mail-from must be set when smtp-host or mail-spool is set")
	case (c.SMTPHost != "" || c.MailSpool != "") && baseURL == "":
		// Require a base URL, because links in emails would otherwise be built from the Host
		// header, which the client controls.
		return fmt.Errorf("--base-url must be set when email is enabled")
	case (c.RecaptchaPublic == "") != (c.RecaptchaPrivate == ""):
		return fmt.Errorf("recaptcha-public-key and recaptcha-private-key must be set together")
	case c.FoursquareURL != "" && !c.ForeignTokens:
		return errors.New("foursquare-url requires accept-foreign-tokens to be enabled (insecure: other Foursquare apps can impersonate users)")
	case c.PingURL != "" && !c.ForeignTokens:
		return errors.New("pingident-url requires accept-foreign-tokens to be enabled (insecure: other PingIdentity apps can impersonate users)")
	}
	for name, n := range map[string]int{
		"password-min-length": c.PasswordLength, "password-min-uppercase": c.PasswordUppercase, "password-min-digits": c.PasswordDigits,
		"password-min-special": c.PasswordSpecial, "admin-password-min-length": c.AdminPasswordLength,
		"admin-password-min-uppercase": c.AdminPasswordUpper, "admin-password-min-digits": c.AdminPasswordDigits, "admin-password-min-special": c.AdminPasswordSpecial,
	} {
		if n < 0 || n > 100 {
			return fmt.Errorf("%s must be between 0 and 100 (got %d)", name, n)
		}
	}
	if test := c.testAccount(); test != nil {
		if err := test.Check(); err != nil {
			return fmt.Errorf("setup-test-account: invalid account: %w", err)
		}
	}
	if _, err := c.views(); err != nil {
		return err
	}
	_, err := redirect.ParseAllow(c.AllowRedirects)
	return err
}

// views parses the views setting, whose PAGE=URL entries replace built-in pages with external URLs.
func (c *AccountSettings) views() (map[string]string, error) {
	views := map[string]string{}
	for _, v := range c.Views {
		name, address, ok := strings.Cut(v, "=")
		if name = strings.TrimPrefix(strings.TrimSpace(name), "usergrid.view."); !ok || name == "" || (!strings.HasPrefix(address, "https://") && !strings.HasPrefix(address, "http://")) {
			return nil, fmt.Errorf("views entries must have the form PAGE=URL (got %q)", v)
		}
		views[name] = address
	}
	return views, nil
}

// apply copies the account and email settings into a server configuration.
func (c *AccountSettings) apply(sc *Config) (err error) {
	sc.TestAccount, sc.Management.DeleteUnconfirmed = c.testAccount(), c.DeleteUnconfirmed
	if err := c.accounts(&sc.Accounts); err != nil {
		return err
	}
	if c.RecaptchaPublic != "" {
		if sc.Challenge, err = challenge.NewService(challenge.DefaultServiceConfig(c.RecaptchaPublic, c.RecaptchaPrivate)); err != nil {
			return err
		}
	}
	if sc.Services, err = c.services(sc.Log); err != nil {
		return err
	}
	if sc.IdentityProviders, err = c.tenantProviders(sc.Log); err != nil {
		return err
	}
	sc.EmailSender, err = c.newEmailSender(sc.Log)
	return err
}

func (c *AccountSettings) accounts(ac *accounts.Config) (err error) {
	ac.Policy.MinLength, ac.Policy.MinUppercase = c.PasswordLength, c.PasswordUppercase
	ac.Policy.MinDigits, ac.Policy.MinSpecial = c.PasswordDigits, c.PasswordSpecial
	ac.AdminPolicy.MinLength, ac.AdminPolicy.MinUppercase = c.AdminPasswordLength, c.AdminPasswordUpper
	ac.AdminPolicy.MinDigits, ac.AdminPolicy.MinSpecial = c.AdminPasswordDigits, c.AdminPasswordSpecial
	ac.PublicRegistration, ac.RevealAccounts, ac.LegacyApproval = c.PublicRegistration, c.RevealAccounts, c.LegacyApproval
	ac.KeepTokens, ac.PinSignIn = c.KeepTokens, c.PinSignIn
	ac.LoginURL = c.LoginURL
	ac.MailLimits = accounts.MailLimits{PerClient: c.MailPerClient, PerApplication: c.MailPerApp}
	ac.ChallengeJSONRequests = c.RecaptchaPublic != ""
	ac.Registration = accounts.Registration{
		ApproveOrganizations: c.ApproveOrganizations, ConfirmOrganizations: c.ConfirmOrganizations,
		ApproveAdmins: c.ApproveAdmins, ConfirmAdmins: c.ConfirmAdmins,
		NotifyAdmins: c.NotifyAdmins, NotifyOfOrganizations: c.NotifyOfOrganizations, NotifyOfAdmins: c.NotifyOfAdmins,
		Operator: c.Operator, OrganizationOperator: c.OrganizationOperator, AdminOperator: c.AdminOperator,
	}
	ac.TemplateOrganizations = c.MailTemplateOrgs
	if ac.Views, err = c.views(); err != nil {
		return err
	}
	ac.Redirects, err = redirect.ParseAllow(c.AllowRedirects)
	return err
}

// newEmailSender returns a sender that delivers to an SMTP server or a spool directory. If neither
// is configured, the sender writes emails to the log.
func (c *AccountSettings) newEmailSender(log *slog.Logger) (email.Sender, error) {
	var overrides fs.FS
	if c.MailTemplates != "" {
		overrides = os.DirFS(c.MailTemplates)
	}
	t, err := email.NewTemplates(overrides)
	if err != nil {
		return nil, err
	}
	switch {
	case c.SMTPHost != "":
		sc := email.DefaultSMTPConfig()
		sc.Host, sc.Port, sc.Security, sc.From = c.SMTPHost, c.SMTPPort, email.Security(c.SMTPSecurity), c.MailFrom
		sc.Username, sc.Password, sc.Hello = c.SMTPUsername, c.SMTPPassword, c.SMTPHello
		return email.NewSMTP(sc, t)
	case c.MailSpool != "":
		return email.NewSpool(c.MailSpool, c.MailFrom, t)
	}
	return email.NewLog(log, t), nil
}
