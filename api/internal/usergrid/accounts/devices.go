package accounts

import (
	"crypto/sha256"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// maxKeptDevices is the number of linked devices that a session passes on to its successor.
const maxKeptDevices = 16

// SessionDevices returns the devices that the caller's session has linked to account a. A change
// that replaces this session must read them first, and then call [Call.Relink].
func (c *Call) SessionDevices(a *directory.Account) (devices []entity.ID, err error) {
	if a.App == entity.Management || !c.IsOwner(a) {
		return nil, nil
	}
	session := c.Req.Principal.Session
	err = cluster.Read(c.Req.Context(), c.Accounts.Cluster, a.App, func(v *storage.View) error {
		links := tables.SessionDevices.In(a.App).Of(a.ID)
		return tables.Scan(v, links, entity.SessionDevice{Session: session}, func(link entity.SessionDevice, _ struct{}) (bool, error) {
			if link.Session != session {
				return false, nil
			}
			device, found, err := storage.ReadEntity(v, a.App, link.Device.Collection, link.Device.Seq)
			if found {
				devices = append(devices, device.ID)
			}
			return len(devices) < maxKeptDevices, err
		})
	})
	return devices, err
}

// Relink links devices to account a in the session of the given access token. It skips a device
// that has been deleted.
func (c *Call) Relink(a *directory.Account, devices []entity.ID, token string) error {
	for _, id := range devices {
		link := command.Connect{
			Source: command.Ref{Collection: "users", Target: command.Target{ID: a.ID}}, Verb: entity.VerbDevices,
			Target: command.Ref{Collection: "devices", Target: command.Target{ID: id}}, Keep: true,
		}
		cmd := command.Command{App: a.App, Op: link, Session: sha256.Sum256([]byte(token))}
		_, err := cluster.Run(c.Req.Context(), c.Accounts.Cluster, command.Unrestricted(), cmd)
		if err != nil && !fault.Is(err, fault.ServiceResourceNotFound) {
			return err
		}
	}
	return nil
}
