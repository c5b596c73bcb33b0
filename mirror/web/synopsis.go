package web

import (
	"context"
	"net/http"
	"time"

	"modmirror/mirror/web/stored"
)

// synopsisWait limits how long the front page spends reading synopses (one-line descriptions) from
// zips. Synopses are cached, so each request continues where the previous one ran out of time.
const synopsisWait = 2 * time.Second

// privateModule is the latest version of a private module.
type privateModule struct {
	*stored.Version
	Synopsis string
}

func (p *Page) addSynopses(r *http.Request, own []privateModule) {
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
	zip, err := p.config.Modules.Zip(r, v.Module, p.config.Site.SlotAcquirer(r))
	if err != nil {
		return ""
	}
	defer zip.Close()

	synopsis, err := zip.Synopsis()
	if err == nil {
		const overheadBytes, noExpiry = 128, 0
		p.synopses.Put(v.Zip.Digest, synopsis, int64(overheadBytes+len(synopsis)), noExpiry)
	}
	return synopsis
}
