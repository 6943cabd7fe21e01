package email

import (
	"io/fs"
	"log/slog"
	"os"
)

// Config selects and configures a [Sender].
type Config struct {
	SMTPConfig

	TemplateDir string `key:"mail-templates,noflag" help:"a directory of templates that override the built-in emails"`
	SpoolDir    string `key:"mail-spool,noflag" help:"a directory to which emails are written instead of being sent"`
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
