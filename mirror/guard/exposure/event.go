package exposure

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/units"
	"modmirror/mirror/guard/advisory"
	"modmirror/mirror/guard/ledger"
)

// maxListed limits the versions and the clients in an event, which must fit in a syslog datagram.
const maxListed = 50

// Event is the JSON message about a new advisory, or about the first load of a feed.
type Event struct {
	Time  time.Time `json:"time"`
	Node  string    `json:"node"`
	Event string    `json:"event"` // "advisory" or "advisory summary"
	Text  string    `json:"text"`  // for chat services

	// A summary lacks these three fields. For a private module, only Module is set, to "(private)".
	Module   string             `json:"module,omitempty"`
	Advisory *advisory.Advisory `json:"advisory,omitempty"`
	Versions []Version          `json:"versions,omitempty"`

	Clients        []string `json:"clients,omitempty"`
	ClientCount    int      `json:"clientCount"`
	VersionCount   int      `json:"versionCount"`
	MaliciousCount int      `json:"maliciousCount"` // of the versions
	Incomplete     bool     `json:"incomplete,omitzero"`
}

// Version is an affected version that clients have downloaded.
type Version struct {
	Version string `json:"version"`
	Fixed   string `json:"fixed,omitempty"`
}

// newEvent returns an event with the clients and counts of a result.
func (w *Watcher) newEvent(kind string, found searchResult) Event {
	clients := map[string]bool{}
	versions, malicious := map[module.Version]bool{}, map[module.Version]bool{}
	for _, x := range found.exposures {
		for mv, rows := range x.rows {
			versions[mv] = true
			if x.advisory.Malicious {
				malicious[mv] = true
			}
			for _, row := range rows {
				clients[row.Client] = true
			}
		}
	}
	delete(clients, ledger.UnknownClient)

	return Event{
		Time:           time.Now().UTC().Truncate(time.Second),
		Node:           w.config.Node,
		Event:          kind,
		Clients:        slices.Sorted(maps.Keys(clients))[:min(len(clients), maxListed)],
		ClientCount:    len(clients),
		VersionCount:   len(versions),
		MaliciousCount: len(malicious),
		Incomplete:     found.incomplete,
	}
}

func (w *Watcher) summary(found searchResult) Event {
	e := w.newEvent("advisory summary", found)
	e.Text = fmt.Sprintf("modmirror: a new advisory feed or threshold affects %s (%d malicious), downloaded by %s; "+
		"see modmirror affected", units.Count(e.VersionCount, "version"), e.MaliciousCount, e.clientsText())
	return e
}

func (w *Watcher) event(x exposure, incomplete bool) Event {
	e := w.newEvent("advisory", searchResult{exposures: []exposure{x}, incomplete: incomplete})
	kind := "severity " + x.advisory.Severity.String()
	if x.advisory.Malicious {
		kind = "malware"
	}

	if w.config.IsPrivate(x.path) {
		e.Module = "(private)"
		e.Text = fmt.Sprintf("modmirror: an advisory (%s) affects a private module, downloaded by %s; "+
			"see modmirror affected", kind, e.clientsText())
		return e
	}

	versions := slices.Collect(maps.Keys(x.rows))
	module.Sort(versions)
	for _, mv := range versions[max(len(versions)-maxListed, 0):] {
		fixed := w.config.Feeds.FixedIn(x.advisory.ID, mv.Path, mv.Version)
		e.Versions = append(e.Versions, Version{Version: mv.Version, Fixed: fixed})
	}

	newest := e.Versions[len(e.Versions)-1]
	subject, fix := x.path+"@"+newest.Version, "no fix is known"
	if len(versions) > 1 {
		subject += " and " + units.Count(len(versions)-1, "older version")
	}
	if newest.Fixed != "" {
		fix = "fixed in " + newest.Fixed
	}

	e.Module, e.Advisory = x.path, x.advisory
	e.Text = fmt.Sprintf("modmirror: %s (%s) affects %s, downloaded by %s; %s; see modmirror affected %[1]s",
		x.advisory.ID, kind, subject, e.clientsText(), fix)
	return e
}

func (e Event) clientsText() string {
	if e.Incomplete && e.ClientCount == 0 && e.VersionCount > 0 {
		return "an unknown number of clients"
	}
	if e.Incomplete {
		return "at least " + units.Count(e.ClientCount, "client")
	}
	return units.Count(e.ClientCount, "client")
}
