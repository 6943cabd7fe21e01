package email

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"time"
)

// Spool is a [Sender] that writes each email to a directory as a file named <id>.<address
// hash>.eml. Sending an email again overwrites the same file. Files appear atomically and are
// durable when Send returns. The consumer is responsible for deleting them.
type Spool struct {
	dir       string
	from      author
	templates *Templates
}

// NewSpool returns a sender that writes to dir, which must be an existing directory. The from
// address has the same format as [SMTPConfig.From].
func NewSpool(dir, from string, t *Templates) (*Spool, error) {
	info, err := os.Stat(dir)
	if err != nil {
		return nil, fmt.Errorf("email: open spool directory: %w", err)
	}
	if !info.IsDir() {
		return nil, fmt.Errorf("email: spool path %s is not a directory", dir)
	}
	author, err := newAuthor(from)
	if err != nil {
		return nil, err
	}
	return &Spool{dir: dir, from: author, templates: t}, nil
}

// Send implements [Sender]. All delivery failures are temporary.
func (s *Spool) Send(ctx context.Context, m *Message) error {
	if err := m.Check(); err != nil {
		return err
	}
	text, err := s.templates.Render(m)
	if err != nil {
		return err
	}
	var failures []Failure
	for _, to := range m.Recipients {
		err := ctx.Err()
		if err == nil {
			err = s.write(m, text, to)
		}
		if err != nil {
			failures = append(failures, Failure{Recipient: to, Cause: err})
		}
	}
	return undelivered(failures)
}

// write creates an email's file atomically by renaming a temporary file. The temporary name starts
// with a dot so that consumers ignore it.
func (s *Spool) write(m *Message, text Rendered, to Recipient) error {
	name := mailID(m, to) + ".eml"
	f, err := os.CreateTemp(s.dir, "."+name+".*")
	if err != nil {
		return fmt.Errorf("create email spool file: %w", err)
	}
	defer func() { _ = os.Remove(f.Name()) }() // Remove fails harmlessly after a successful rename.
	_, err = s.from.compose(m, text, to, time.Now()).WriteTo(f)
	if err == nil {
		err = f.Sync()
	}
	if closeErr := f.Close(); err == nil {
		err = closeErr
	}
	if err == nil {
		err = os.Rename(f.Name(), filepath.Join(s.dir, name))
	}
	if err == nil {
		err = syncDir(s.dir)
	}
	if err != nil {
		return fmt.Errorf("write email spool file %s: %w", name, err)
	}
	return nil
}

func syncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer d.Close()
	return d.Sync()
}
