package audit

import "github.com/trellisdb/trellis/api/internal/ext"

// Install starts the audit log, which then observes every request.
func Install(h *ext.Host) *Log {
	l := start(h.Node, h.Directory, h.Node.MayExpire, h.Log, h.Metrics)
	h.AddRoutes(l.Routes()...)
	h.Hooks.Audit = l.Observe
	h.Accounts.AuditMFAReset = l.RecordSuperuserMFAReset
	h.OnClose(l.Close)
	return l
}
