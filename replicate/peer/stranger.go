package peer

// A stranger is a node of another cluster that has the same cluster token. It is refused on every
// route but [HistoryPath].

// HistoryPath is the route on which a node describes its cluster's history to a stranger.
const HistoryPath = "/v1/history"

// OnStranger makes the link call f for each request to or from a stranger. f must not block.
func (l *Link) OnStranger(f func(Hello)) { l.onStranger.Store(&f) }

// noteStranger reports whether h is a stranger, and passes it on if so.
func (l *Link) noteStranger(h, self Hello) bool {
	isNode := h.Role != "" && h.Address != "" // a CLI command has neither
	if !isNode || h.Cluster == "" || self.Cluster == "" || h.Cluster == self.Cluster {
		return false
	}

	if f := l.onStranger.Load(); f != nil {
		(*f)(h)
	}
	return true
}
