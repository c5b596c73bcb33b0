package browse

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"go/ast"
	"io"
	"strconv"
)

// The shape of a declaration is a string that changes only when the declaration changes in a way
// that affects callers. For example, "func(a, b int)" and "func(x int, y int)" have the same shape.

// typeParams maps the type parameters of a declaration to their positions, such as "T" to "0".
type typeParams map[string]string

func typeParamsOf(list *ast.FieldList) typeParams {
	if list == nil {
		return nil
	}

	params := typeParams{}
	position := 0
	for _, f := range list.List {
		for _, name := range f.Names {
			params[name.Name] = strconv.Itoa(position)
			position++
		}
	}
	return params
}

// funcShape returns a fingerprint of a function's or method's signature; see [typeParams.shape].
func funcShape(f *ast.FuncDecl) string {
	if f.Recv == nil || len(f.Recv.List) == 0 {
		return typeParamsOf(f.Type.TypeParams).shape(f.Type)
	}

	params := typeParamsOf(receiverParams(f))
	for name, position := range typeParamsOf(f.Type.TypeParams) {
		params[name] = "method " + position
	}

	_, isPointer := ast.Unparen(f.Recv.List[0].Type).(*ast.StarExpr)
	return strconv.FormatBool(isPointer) + params.shape(f.Type)
}

// valueShape returns a fingerprint for a variable that is declared without a type. If the initial
// value is a function literal, this is a hash of its signature. Otherwise it is the text of the
// value.
func valueShape(value ast.Expr) string {
	if f, ok := value.(*ast.FuncLit); ok {
		return typeParams(nil).shape(f.Type)
	}
	return oneLine(value)
}

// lazyShape returns a function that hashes a type with [typeParams.shape] on first use and caches
// the result, because one declaration can give thousands of names the same type. The node may be
// nil.
func (p typeParams) lazyShape(node ast.Node) func() string {
	var shape string
	return func() string {
		if shape == "" && node != nil {
			shape = p.shape(node)
		}
		return shape
	}
}

// shape returns a hash of a type. It ignores the names and the grouping of parameters, results and
// type parameters, and the spelling of the empty interface.
func (p typeParams) shape(node ast.Node) string {
	h := sha256.New()
	ast.Inspect(node, func(n ast.Node) bool { return p.write(h, n) })
	return string(h.Sum(nil))
}

// write writes one syntax node to w, the hash that [typeParams.shape] is computing. It reports
// whether the caller must still write the node's children.
func (p typeParams) write(w io.Writer, node ast.Node) bool {
	switch n := node.(type) {
	case *ast.Ident:
		fmt.Fprintln(w, cmp.Or(p[n.Name], n.Name))
	case *ast.BasicLit:
		fmt.Fprintln(w, n.Kind, n.Value)
	case *ast.SelectorExpr:
		fmt.Fprintln(w, p.shape(n.X), n.Sel.Name)
	case *ast.UnaryExpr:
		fmt.Fprintln(w, n.Op, p.shape(n.X))
	case *ast.BinaryExpr:
		fmt.Fprintln(w, n.Op, p.shape(n.X), p.shape(n.Y))
	case *ast.ChanType:
		fmt.Fprintln(w, "chan", n.Dir, p.shape(n.Value))

	case *ast.FuncType:
		p.writeParams(w, n.TypeParams)
		p.writeParams(w, n.Params)
		p.writeParams(w, n.Results)
	case *ast.TypeSpec:
		p.writeParams(w, n.TypeParams)
		fmt.Fprintln(w, n.Assign.IsValid(), p.shape(n.Type))
	case *ast.InterfaceType:
		fmt.Fprintln(w, "any")
		return len(n.Methods.List) > 0

	case *ast.CommentGroup:
		return false // comments are not part of the shape
	default:
		// ast.Inspect passes nil after a node's last child. Writing that nil too marks the end of
		// the node, so that trees with different nesting get different hashes.
		fmt.Fprintf(w, "%T\n", n)
		return true
	}
	return false
}

// writeParams writes the type of each parameter, so that "a, b int" equals "x int, y int".
func (p typeParams) writeParams(w io.Writer, list *ast.FieldList) {
	fmt.Fprintln(w, "parameters", list.NumFields())
	if list == nil {
		return
	}

	for _, f := range list.List {
		shape := p.shape(f.Type)
		for range max(len(f.Names), 1) {
			fmt.Fprint(w, shape)
		}
	}
}
