package apitest

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/email"
)

// Mailbox is an [email.Sender] that renders messages and stores them in memory. It is safe for
// concurrent use.
type Mailbox struct {
	mu struct {
		sync.Mutex
		emails  []Email
		arrived chan struct{} // closed and replaced when an email arrives
	}
}

// Email is a rendered email for one recipient.
type Email struct {
	Key, To, Subject, Text, HTML, Link string
}

var builtinTemplates = sync.OnceValue(func() *email.Templates {
	templates, err := email.NewTemplates(nil)
	if err != nil {
		panic(err) // The built-in templates are always valid.
	}
	return templates
})

func newMailbox() *Mailbox {
	m := &Mailbox{}
	m.mu.arrived = make(chan struct{})
	return m
}

// Send implements [email.Sender].
func (m *Mailbox) Send(_ context.Context, msg *email.Message) error {
	if err := msg.Check(); err != nil {
		return err
	}
	text, err := builtinTemplates().Render(msg)
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, to := range msg.Recipients {
		m.mu.emails = append(m.mu.emails, Email{Key: string(msg.Key), To: to.Address, Subject: text.Subject, Text: text.Text, HTML: text.HTML, Link: text.Link})
	}
	close(m.mu.arrived)
	m.mu.arrived = make(chan struct{})
	return nil
}

// All returns a copy of the emails currently in the mailbox.
func (m *Mailbox) All() []Email {
	m.mu.Lock()
	defer m.mu.Unlock()
	return append([]Email(nil), m.mu.emails...)
}

// Take waits for an email with the given template key and recipient, removes it from the mailbox
// and returns it. The test fails if no such email arrives within a minute.
func (m *Mailbox) Take(tb testing.TB, key, to string) Email {
	tb.Helper()
	deadline := time.After(time.Minute)
	for {
		m.mu.Lock()
		for i, got := range m.mu.emails {
			if got.Key == key && strings.EqualFold(got.To, to) {
				m.mu.emails = append(m.mu.emails[:i], m.mu.emails[i+1:]...)
				m.mu.Unlock()
				return got
			}
		}
		arrived := m.mu.arrived
		m.mu.Unlock()
		select {
		case <-arrived:
		case <-deadline:
			tb.Fatalf("timed out waiting for email %s to %s; mailbox contains %v", key, to, m.All())
		}
	}
}
