package functions

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/email"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	emailFunction = "_email" // function name of an email in logs and lists
	emailTimeout  = 2 * time.Minute
	maxEmailDelay = 24 * time.Hour // longest time by which the hourly limit postpones an email
	maxLoggedBody = 8 << 10        // bytes of each part of an email that the function log holds
)

// parseEmail validates the argument of ctx.sendEmail, which is also the stored form of the email.
func parseEmail(id entity.ID, text []byte) (*email.Message, error) {
	if len(text) > entity.MaxCallArgs {
		return nil, invalid("an email must be at most %d bytes long as JSON (got %d)", entity.MaxCallArgs, len(text))
	}
	var in struct{ To, Subject, Text, HTML, ReplyTo string }
	if err := decode(text, &in); err != nil {
		return nil, invalid("an email must be an object with the strings to, subject, text, html and replyTo: %.200s", err.Error())
	}
	m := &email.Message{ID: id, Recipients: []email.Recipient{{Address: in.To}}, Custom: &email.Custom{Subject: in.Subject, Text: in.Text, HTML: in.HTML, ReplyTo: in.ReplyTo}}
	return m, m.Check()
}

// emailLimiter limits the emails that each organization sends in any hour.
type emailLimiter struct {
	mu   sync.Mutex
	orgs map[entity.ID]*emailWindow
}

type emailWindow struct {
	sent      []time.Time // times of the attempts in the last hour, oldest first
	postponed time.Time   // due time of the email that was postponed last
}

// take counts an email and returns the zero time. If the limit is reached, it instead returns the
// time at which to try again. Those times are spaced at the permitted rate, so that waiting emails
// do not all become due whenever one may be sent.
func (l *emailLimiter) take(org entity.ID, limit int, now time.Time) time.Time {
	l.mu.Lock()
	defer l.mu.Unlock()
	w := l.orgs[org]
	if w == nil {
		w = new(emailWindow)
		l.orgs[org] = w
	}
	for len(w.sent) > 0 && now.Sub(w.sent[0]) >= time.Hour {
		w.sent = w.sent[1:]
	}
	if len(w.sent) < limit {
		w.sent = append(w.sent, now)
		return time.Time{}
	}
	w.postponed = w.postponed.Add(time.Hour / time.Duration(limit))
	if free := w.sent[0].Add(time.Hour); w.postponed.Before(free) || w.postponed.Sub(now) > maxEmailDelay {
		w.postponed = free
	}
	return w.postponed
}

// sendEmail attempts to send a queued email once, and returns the command that completes, postpones
// or fails its call.
func (s *Service) sendEmail(ctx context.Context, app *wire.Application, call *entity.Call) command.ChangeCall {
	started := time.Now()
	if due := s.runner.emails.take(app.Organization, s.config.EmailsPerHour, started); !due.IsZero() {
		s.runner.emailOutcomes.WithLabelValues("limited").Inc()
		return command.ChangeCall{Change: command.PostponeCall, Due: due.UnixMilli()}
	}
	rec := logRecord{ID: entity.NewID().String(), Node: s.parts.Node, Function: emailFunction, Kind: "email", Caller: labelSchedule, Outcome: "ok", Attempts: 1}
	change := command.ChangeCall{Change: command.FinishCall}
	outcome := "sent"
	m, err := parseEmail(call.ID, call.Args)
	switch {
	case err != nil:
	case s.parts.Email == nil:
		outcome, rec.Console = "logged", describeEmail(m)
	default:
		limited, cancel := context.WithTimeout(ctx, emailTimeout)
		err = s.parts.Email.Send(limited, m)
		cancel()
	}
	if err != nil {
		outcome = "rejected"
		rec.Outcome = "failed"
		rec.Error = err.Error()
		undelivered, ok := errors.AsType[*email.Undelivered](err)
		if ok && !undelivered.Failures[0].Permanent {
			// The cause describes the operator's infrastructure, so the tenant does not see it.
			s.parts.Log.Warn("failed to send a function's email; retrying", "app", app.String(), "call", call.ID, "error", err)
			outcome = "failed"
			rec.Error = "the mail server is unavailable or has temporarily rejected the email"
			change = s.failedAttempt(call, rec.Error)
		} else {
			if ok {
				rec.Error = "the mail server rejected the email: " + undelivered.Failures[0].Cause.Error()
			}
			rec.Error = fault.Ellipsize(rec.Error, entity.MaxCallError)
			change = command.ChangeCall{Change: command.FailCall, Error: rec.Error}
		}
	}
	rec.DurationMs = float64(time.Since(started).Microseconds()) / 1000
	s.runner.emailOutcomes.WithLabelValues(outcome).Inc()
	s.maskRecord(app, &rec, nil, nil)
	s.logs.add(app, &rec)
	return change
}

// describeEmail returns the log lines for an email that the server has no means to send.
func describeEmail(m *email.Message) []consoleLine {
	header := fmt.Sprintf("Email not sent, because no SMTP server is configured\nTo: %s\nSubject: %s", m.Recipients[0].Address, m.Custom.Subject)
	if m.Custom.ReplyTo != "" {
		header += "\nReply-To: " + m.Custom.ReplyTo
	}
	lines := []consoleLine{{"info", header}}
	for _, part := range []string{m.Custom.Text, m.Custom.HTML} {
		if part != "" {
			lines = append(lines, consoleLine{"info", fault.Ellipsize(part, maxLoggedBody)})
		}
	}
	return lines
}
