package web

import (
	"context"
	"net/http"
	"time"

	"modmirror/mirror/web/stored"
)

// synopsisWait limits the time for which the front page reads zips. The next request reads the
// remaining ones.
const synopsisWait = 2 * time.Second

// ownModule is the latest version of a private module.
type ownModule struct {
	*stored.Version
	Synopsis string
}

func (p *Page) addSynopses(r *http.Request, own []ownModule) {
	ctx, cancel := context.WithTimeout(r.Context(), synopsisWait)
	defer cancel()

	for i, m := range own {
		if m.State() != stored.Verified {
			continue
		}

		synopsis, known := p.synopses.Get(m.Zip.Digest)
		if !known && ctx.Err() == nil {
			synopsis = p.readSynopsis(r.WithContext(ctx), m.Version)
		}
		own[i].Synopsis = synopsis
	}
}

// readSynopsis returns "" after an error, because the list is useful without a synopsis.
func (p *Page) readSynopsis(r *http.Request, v *stored.Version) string {
	zip, err := p.config.Modules.Zip(r, v.Module, p.config.Site.Turns(r))
	if err != nil {
		return ""
	}
	defer zip.Close()

	synopsis, err := zip.Synopsis()
	if err == nil {
		p.synopses.Put(v.Zip.Digest, synopsis, int64(128+len(synopsis)), 0)
	}
	return synopsis
}
