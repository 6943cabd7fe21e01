package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/email"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	commands "github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// sealedEmailKind is the type tag used when encrypting the body of an email task. It distinguishes
// these bodies from other encrypted data. The bodies are encrypted because the emails contain
// tokens.
const sealedEmailKind byte = 'm'

// mailer converts the API's outgoing emails into durable tasks.
type mailer struct{ dir *directory.Directory }

// Task implements [accounts.Mailer].
func (m mailer) Task(sent accounts.Mail) (commands.NewTask, error) {
	msg := email.Message{ID: entity.NewID(), Key: email.Key(sent.Key), Variables: sent.Variables, Branding: sent.Branding, Audience: sent.Audience}
	for _, r := range sent.To {
		msg.Recipients = append(msg.Recipients, email.Recipient{Name: r.Name, Address: r.Address})
	}
	body, err := msg.Append(nil)
	if err == nil {
		body, err = m.dir.Seal(msg.ID, sealedEmailKind, body)
	}
	return commands.NewTask{ID: msg.ID, Kind: entity.TaskEmail, Priority: entity.Urgent, Body: body}, err
}

// reseal re-encrypts the body of an email task; see [tasks.Resealer].
func (m mailer) reseal(t *entity.Task) ([]byte, bool, error) {
	return m.dir.Reseal(t.ID, sealedEmailKind, t.Body)
}

// emailDeliverer sends the emails stored in tasks.
type emailDeliverer struct {
	sender   email.Sender
	dir      *directory.Directory
	accounts *accounts.Accounts
	log      *slog.Logger
}

// Send implements [tasks.Sender].
func (d emailDeliverer) Send(ctx context.Context, task entity.ID, body []byte) (rest []byte, err error) {
	plain, err := d.dir.Open(task, sealedEmailKind, body)
	if err != nil {
		return nil, fmt.Errorf("decrypt email %s: %w", task, err)
	}
	m, err := email.Decode(plain)
	if err != nil {
		return nil, err
	}
	if !m.Audience.App.IsZero() {
		m.Branding, err = d.accounts.DeliveryBranding(ctx, &m)
		if err != nil {
			return body, fmt.Errorf("read branding of email %s: %w", task, err)
		}
	}
	sent := d.sender.Send(ctx, &m)
	var u *email.Undelivered
	if errors.As(sent, &u) {
		for _, f := range u.Failures {
			if f.Permanent {
				d.log.Warn("email permanently rejected", "mail", m.Key, "task", task, "to", email.Mask(f.Recipient.Address), "error", f.Cause)
			}
		}
	}
	remaining, hasRemaining := email.Remaining(&m, sent)
	switch {
	case !hasRemaining:
		return nil, sent
	case len(remaining.Recipients) == len(m.Recipients):
		return body, sent
	}
	if rest, err = remaining.Append(nil); err == nil {
		rest, err = d.dir.Seal(task, sealedEmailKind, rest)
	}
	return rest, errors.Join(sent, err)
}
