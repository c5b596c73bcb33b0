package pages

import (
	"net/http"
	"path"
	"regexp"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/units"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/web/browse/index"
)

// Advised describes the stored modules that an advisory is about.
type Advised struct {
	Known   bool // whether a feed has the advisory
	Partial bool // whether the feeds may miss affected versions
	Paths   []string
}

// publicAdvisoryID matches the ids of the common databases, but no name such as go-redis.
var publicAdvisoryID = regexp.MustCompile(`(?i)^((CVE|GO|MAL)-\d{4}-\d+|GHSA(-\w{4}){3})$`)

// searchAdvisory fills in data if text is the id of an advisory, or a URL that ends with one. Each hit
// is the newest affected version of a module.
func (p *searchHandler) searchAdvisory(r *http.Request, text string, data *searchResults) error {
	id := path.Base(text)
	if !ledger.IsAdvisoryID(id) {
		return nil
	}

	_, done, err := p.config.Site.AcquireSlot(r)
	if err != nil {
		return err
	}
	defer done()

	advised, err := p.config.Advised(r, id)
	if !advised.Known && publicAdvisoryID.MatchString(id) {
		data.Incomplete = append(data.Incomplete, "No advisory feed of this mirror has "+id+". Search for its module.")
	}
	if err != nil || !advised.Known {
		return err
	}
	if advised.Partial {
		data.Incomplete = append(data.Incomplete, "An advisory feed is out of date, or has versions that cannot be compared.")
	}

	var hits []index.Hit
	for _, modulePath := range advised.Paths {
		if p.config.Stored.MayRead(r, modulePath) != nil {
			continue
		}
		versions, err := p.config.Stored.AffectedBy(r, modulePath, id)
		if err != nil {
			return err
		}
		if len(versions) > 0 {
			hits = append(hits, p.affectedHit(r, modulePath, versions))
		}
	}

	data.Advisory, data.Total = id, len(hits)
	p.addHits(r, hits, data)
	return nil
}

func (p *searchHandler) affectedHit(r *http.Request, modulePath string, versions []string) index.Hit {
	const maxList = 300 // bytes
	list := printable.Truncate(strings.Join(versions, ", "), maxList)
	status, _ := p.config.Stored.Status(r, module.Version{Path: modulePath, Version: versions[0]}) // only for a label

	return index.Hit{
		Module:   modulePath,
		Version:  versions[0],
		Private:  status.Record.IsOwn(),
		Synopsis: "Affects " + units.Count(len(versions), "stored version") + ": " + list,
	}
}
