package web

import (
	"context"
	"net/http"
	"time"

	"modmirror/mirror/web/stored"
)

// synopsisWait limits how long the front page spends reading synopses from zips. They are cached,
// so later requests fill in the rest.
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

// readSynopsis reads and caches a module's synopsis. It returns "" on error, because the list of
// modules is still useful without it.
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
