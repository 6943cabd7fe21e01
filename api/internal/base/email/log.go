package email

import (
	"context"
	"log/slog"
	"strings"
)

// Log is a [Sender] that logs each email's subject and link instead of sending the email. It is
// used by servers without an SMTP server. PINs and other variables are not logged.
type Log struct {
	// HideLinks omits the links, with which any reader of the log could take over accounts.
	HideLinks bool

	log       *slog.Logger
	templates *Templates
}

// NewLog returns a sender that writes to log.
func NewLog(log *slog.Logger, t *Templates) *Log {
	return &Log{log: log.With("part", "mail"), templates: t}
}

// Send implements [Sender]. It fails only if the message is invalid.
func (l *Log) Send(ctx context.Context, m *Message) error {
	if err := m.Check(); err != nil {
		return err
	}
	redacted := *m
	redacted.Variables = map[string]string{}
	for name, value := range m.Variables {
		if strings.HasSuffix(name, "email") {
			value = Mask(value)
		}
		redacted.Variables[name] = value
	}
	text, err := l.templates.Render(&redacted)
	if err != nil {
		return err
	}
	to := make([]string, 0, len(m.Recipients))
	for _, r := range m.Recipients {
		to = append(to, Mask(r.Address))
	}
	attrs := []slog.Attr{slog.String("mail", string(m.Key)), slog.String("id", m.ID.String()), slog.Any("to", to), slog.String("subject", text.Subject)}
	if l.HideLinks {
		l.log.LogAttrs(ctx, slog.LevelWarn, "email discarded; set smtp-host or mail-spool to deliver emails", attrs...)
		return nil
	}
	if text.Link != "" {
		attrs = append(attrs, slog.String("link", text.Link))
	}
	l.log.LogAttrs(ctx, slog.LevelInfo, "email not sent: no SMTP server is configured", attrs...)
	return nil
}
