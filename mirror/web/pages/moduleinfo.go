package pages

import (
	"net/http"
	"path"
	"regexp"
	"strings"
	"sync"
	"time"

	"modmirror/mirror/guard/licence"
	"modmirror/mirror/web/browse"
	"modmirror/mirror/web/stored"
)

const maxNested = 50 // maximum number of nested modules listed on a page

// moduleInfo holds the details shown on a module's overview and documentation pages. See
// assets/moduleinfo.html.
type moduleInfo struct {
	// Root is the site's URL prefix, and Path is the module or package that the page shows.
	Root, Path string
	Date       labelledTime
	// Repository links to the source repository. The URL is empty unless it uses HTTP or HTTPS.
	Repository link
	NewerMajor string
	Newer      *stored.Version // a newer version that the source lists, or nil
	NewestZip  string          // the page's version, if it is the default because the latest one has no zip
	ToGet      string          // see [stored.Version.ToGet]
	Nested     []string
	MoreNested bool

	Retraction, Deprecation string // the author's reasons, or ""
}

func (m moduleInfo) linkBase() linkBase { return linkBase{root: m.Root, repository: m.Repository.Name} }

// labelledTime is the date shown for a version: its release time if known, and otherwise the time
// when the mirror stored it.
type labelledTime struct {
	Label string
	Time  time.Time
}

func dateOf(r *http.Request, modules *stored.Modules, v *stored.Version) labelledTime {
	if v.Released.IsZero() {
		return labelledTime{"Stored", modules.StoredAt(r, v)}
	}
	return labelledTime{"Released", v.Released}
}

func moduleInfoOf(r *http.Request, modules *stored.Modules, v *stored.Version, root, importPath string) moduleInfo {
	info := moduleInfo{Root: root, Path: importPath, Date: dateOf(r, modules, v)}
	info.NewerMajor = modules.NewerMajor(r, v.Module.Path)
	info.Newer = modules.NewerListed(r, v)
	info.ToGet = v.ToGet()
	info.Retraction, info.Deprecation = v.Retraction(), v.Notices.Deprecated
	info.Repository = repositoryOf(r, modules, v)

	isStandIn := v.Module.Version == v.Default && v.Default != v.Latest && v.State() == stored.Verified
	if isStandIn && !v.IsDefaultOmitted {
		info.NewestZip = v.Default
	}
	info.Nested, info.MoreNested = modules.Nested(r, importPath, maxNested)
	return info
}

// repositoryOf returns the link to v's repository. It is zero if that is unknown.
func repositoryOf(r *http.Request, modules *stored.Modules, v *stored.Version) link {
	u := modules.Repository(r, v)
	if u == nil {
		return link{}
	}

	repository := link{Name: u.Host + u.Path}
	if u.Scheme == "https" || u.Scheme == "http" {
		repository.URL = u.String()
	}
	return repository
}

var legalName = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?i)^(licen[cs]e|copying|notice|patents)([-_.].*)?$`)
})

// licenceFiles returns the licences and legal notices in the module's root directory.
func licenceFiles(m *browse.Module) (files []browse.File) {
	for _, f := range m.Files("") {
		isText := !strings.Contains(f.Name, "/") && path.Ext(f.Name) != ".go"
		isLegal := licence.IsFile(f.Name) || isText && legalName().MatchString(f.Name)
		if isLegal && len(files) < maxLicences {
			files = append(files, f)
		}
	}
	return files
}

// licenceOf returns a module's licence, or "" if it has no licence file.
func licenceOf(m *browse.Module) (string, error) {
	found, err := m.Licence()
	if found == licence.None {
		return "", err
	}
	return string(found), err
}
