package email

import (
	"io/fs"
	"log/slog"
	"net/netip"
	"net/url"
	"os"

	"golang.org/x/net/idna"
)

// Config selects and configures a [Sender].
type Config struct {
	SMTPConfig

	TemplateDir string `key:"mail-templates,noflag" help:"a directory of templates that override the built-in emails"`
	SpoolDir    string `key:"mail-spool,noflag" help:"a directory to which emails are written instead of being sent"`
}

// HelloFor returns the EHLO name of a server with the given public URL, or "" if the URL has no
// host. Some relays reject localhost. An address becomes a literal (RFC 5321, section 4.1.3).
func HelloFor(baseURL string) string {
	u, err := url.Parse(baseURL)
	if err != nil {
		return ""
	}
	address, err := netip.ParseAddr(u.Hostname())
	switch {
	case err != nil:
		name, _ := idna.ToASCII(u.Hostname()) // NewSMTP rejects a name that is not ASCII.
		return name
	case address.Is4():
		return "[" + address.String() + "]"
	}
	return "[IPv6:" + address.String() + "]"
}

// NewSender returns a sender that delivers to an SMTP server or a spool directory. If neither is
// configured, the sender writes emails to the log, without their links if the server is exposed.
func NewSender(cfg Config, isExposed bool, log *slog.Logger) (Sender, error) {
	var overrides fs.FS
	if cfg.TemplateDir != "" {
		overrides = os.DirFS(cfg.TemplateDir)
	}
	t, err := NewTemplates(overrides)
	switch {
	case err != nil:
		return nil, err
	case cfg.Host != "":
		return NewSMTP(cfg.SMTPConfig, t)
	case cfg.SpoolDir != "":
		return NewSpool(cfg.SpoolDir, cfg.From, t)
	}
	sender := NewLog(log, t)
	sender.HideLinks = isExposed
	return sender, nil
}
