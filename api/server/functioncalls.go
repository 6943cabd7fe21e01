package server

import "github.com/trellisdb/trellis/api/internal/base/email"

// functionEmailSender returns nil if the server only logs emails, because the emails of functions
// belong in the function log and not in the operator's.
func (s *Server) functionEmailSender() email.Sender {
	if _, logs := s.cfg.EmailSender.(*email.Log); logs {
		return nil
	}
	return s.cfg.EmailSender
}
