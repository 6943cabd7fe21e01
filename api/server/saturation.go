package server

import (
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/storage/entity"
)

// ApplicationShare describes one of the heaviest applications of a partition.
type ApplicationShare struct {
	Application string  `json:"application" doc:"organization/application"`
	Share       float64 `json:"share" doc:"fraction of the work of the partition's recent writes"`
}

// addWriteLoads adds the information with which an operator chooses a move's application and
// target.
func (s *Server) addWriteLoads(v *ClusterView, status *node.ClusterStatus) error {
	restrictions, err := s.Node.Restrictions()
	for i := range v.Partitions {
		p := &v.Partitions[i]
		restriction := restrictions[entity.Partition(p.Partition)]
		p.Pending, p.DedicatedTo = restriction.Pending, s.Node.ApplicationName(restriction.DedicatedTo)
		for _, m := range status.Members {
			if string(m.ID) != p.Leader {
				continue
			}
			load := m.Report.WriteLoads[entity.Partition(p.Partition)]
			p.Utilization, p.Saturated = rounded(load.Utilization), load.IsSaturated()
			for _, a := range load.Heaviest {
				p.Heaviest = append(p.Heaviest, ApplicationShare{s.Node.ApplicationName(a.App), rounded(a.Share)})
			}
		}
	}
	return err
}
