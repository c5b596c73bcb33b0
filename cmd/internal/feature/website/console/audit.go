package console

import (
	"net/url"
	"regexp"
	"slices"
	"strconv"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/web/layout"
	"modmirror/replicate/catalog"
)

// auditRows is the number of entries on one page of the audit log.
const auditRows = 100

// personInText matches a person's name in the details of an entry. Other escapes there are users' text.
var personInText = regexp.MustCompile(`\b` + catalog.OwnerOf(`\S+`))

// auditPage holds the data for the "audit" template.
type auditPage struct {
	Rows         []catalog.Audit // newest first
	Actions      []catalog.ActionCount
	Newer, Older string // the URLs of the adjacent pages, if any
}

func showAudit(v *pageState) error {
	q := api.ListAudit.QueryFrom(v.field)
	q.Limit = strconv.Itoa(auditRows + 1) // the extra entry shows whether a page follows
	rows, err := call(v, api.ListAudit, q)
	if err != nil {
		return err
	}
	summary, err := v.config.Replica.Catalog.AuditSummary(v.r.Context())
	if err != nil {
		return err
	}

	if len(rows) == 0 && q.Actor != "" {
		v.addNotice(layout.Note, "Actor needs a full name, such as ada@example.com. To search for a part of one, use Text.")
	}

	slices.Reverse(rows)
	hasNewer, hasOlder := q.Before != "", q.After != ""
	if len(rows) > auditRows && q.After != "" {
		rows, hasNewer = rows[1:], true
	} else if len(rows) > auditRows {
		rows, hasOlder = rows[:auditRows], true
	}

	for i, a := range rows {
		rows[i].Reason = personInText.ReplaceAllStringFunc(a.Reason, layout.ReadableName)
	}

	page := auditPage{Rows: rows, Actions: summary.Actions}
	if hasNewer && len(rows) > 0 {
		page.Newer = v.auditURL("after", rows[0])
	}
	if hasOlder && len(rows) > 0 {
		page.Older = v.auditURL("before", rows[len(rows)-1])
	}
	v.Data = page
	return nil
}

// auditURL returns the URL of the page on one side of an entry, with the same filters.
func (v *pageState) auditURL(side string, a catalog.Audit) string {
	query := url.Values{side: {strconv.FormatInt(a.Number, 10)}}
	for _, name := range []string{"since", "until", "actor", "action", "q"} {
		if value := v.field(name); value != "" {
			query.Set(name, value)
		}
	}
	return v.Root + "/admin/audit?" + query.Encode()
}
