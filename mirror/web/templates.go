package web

import (
	"embed"
	"fmt"
	"html/template"
	"time"

	"modmirror/mirror/base/disk"
	"modmirror/mirror/web/layout"
)

//go:embed assets
var files embed.FS

var templates = layout.NewTemplates(files, template.FuncMap{
	"bytes":    func(n uint64) string { return disk.Size(int64(n)) },
	"node":     func(l clusterView, n Node) nodeCard { return nodeCard{Now: l.Now, Counts: l.Counts, Node: n} },
	"sentence": func(c Cluster) layout.Badge { return badge(c.summary()) },
	"health":   func(z Zone) layout.Badge { return badge(z.health()) },
	"used":     diskUsedPercent,
	"millis":   func(d time.Duration) string { return fmt.Sprintf("%d ms", max(d.Milliseconds(), 1)) },
	"source":   sourceBadge,
	"percent":  func(part, whole int64) int64 { return max(100*part/max(whole, 1), 1) },
	"verdict":  func(s layout.State) string { return [...]string{"healthy", "degraded", "failing"}[s] },
})

func badge(s layout.State, text string) layout.Badge { return layout.Badge{State: s, Text: text} }

// nodeCard is the data for the "node" template.
type nodeCard struct {
	Now    time.Time
	Counts bool // whether to show the version counts
	Node
}

// diskUsedPercent returns the percentage of the node's disk that is in use.
func diskUsedPercent(n Node) uint64 {
	if n.Total == 0 || n.Free > n.Total {
		return 0
	}
	return uint64(float64(n.Total-n.Free) / float64(n.Total) * 100)
}
