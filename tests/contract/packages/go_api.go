// Checks the Go module against go.txt, which lists its public items. Run it in clients/go.
//
//	go run go_api.go FILE      prints each line of FILE that the module no longer has, and fails if any
//	go run go_api.go --list    prints the lines of the module, from which to add entries
//
// A line states one fact, so a new item, field or method breaks none.
package main

import (
	"context"
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"time"

	"rlnode"
	"rlnode/httplimit"
)

type facts []string

func main() {
	if len(os.Args) != 2 {
		log.Fatal("usage: go run go_api.go FILE | --list")
	}
	var found facts
	sources := importer.ForCompiler(token.NewFileSet(), "source", nil)
	for _, path := range []string{"rlnode", "rlnode/httplimit"} {
		scope := must(sources.Import(path)).Scope()
		for _, name := range scope.Names() {
			if token.IsExported(name) {
				found.addItem(scope.Lookup(name))
			}
		}
	}
	found.addDefaults()
	if os.Args[1] == "--list" {
		fmt.Println(strings.Join(found, "\n"))
		return
	}
	promised := strings.Split(strings.TrimSpace(string(must(os.ReadFile(os.Args[1])))), "\n")
	kept := 0
	for _, line := range promised {
		if slices.Contains(found, line) {
			kept++
		} else {
			fmt.Println("broken:", line)
		}
	}
	fmt.Printf("the module has %d of %d released items\n", kept, len(promised))
	if kept < len(promised) {
		os.Exit(1)
	}
}

func (f *facts) add(format string, values ...any) {
	*f = append(*f, fmt.Sprintf(format, values...))
}

func (f *facts) addItem(item types.Object) {
	name := item.Pkg().Name() + "." + item.Name()
	switch item := item.(type) {
	case *types.Const:
		f.add("const %s %s = %s", name, spell(item.Type()), item.Val().ExactString())
	case *types.Var:
		f.add("var %s %s", name, spell(item.Type()))
	case *types.Func:
		f.add("func %s %s", name, spell(item.Type()))
	case *types.TypeName:
		f.addType(name, item.Type())
	}
}

func (f *facts) addType(name string, named types.Type) {
	if fields, isStruct := named.Underlying().(*types.Struct); isStruct {
		f.add("type %s struct", name)
		for index := range fields.NumFields() {
			if field := fields.Field(index); field.Exported() && field.Embedded() {
				f.add("type %s embeds %s", name, spell(field.Type()))
			} else if field.Exported() {
				f.add("field %s.%s %s", name, field.Name(), spell(field.Type()))
			}
		}
		if types.Comparable(named) {
			f.add("type %s is comparable", name)
		}
	} else {
		f.add("type %s %s", name, spell(named.Underlying()))
	}
	methods := types.NewMethodSet(types.NewPointer(named))
	for index := range methods.Len() {
		method := methods.At(index).Obj()
		if signature := method.Type().(*types.Signature); method.Exported() {
			receiver := name
			if _, isPointer := signature.Recv().Type().(*types.Pointer); isPointer {
				receiver = "*" + name
			}
			f.add("method (%s).%s %s", receiver, method.Name(), spell(signature))
		}
	}
}

// addDefaults describes what the zero options do while the node is silent.
func (f *facts) addDefaults() {
	silent := must(net.ListenPacket("udp", "127.0.0.1:0"))
	defer silent.Close()
	quiet := slog.New(slog.NewTextHandler(io.Discard, nil))
	options := rlnode.Options{Addresses: []string{silent.LocalAddr().String()}, Logger: quiet}
	// A busy host gets many attempts.
	for range 100 {
		client := must(rlnode.New(options))
		start := time.Now()
		answer := must(client.Check(context.Background(), rlnode.Request{Key: "alice"}))
		waited := time.Since(start)
		client.Close()
		// No stall explains an early end.
		if waited <= 18*time.Millisecond {
			break
		}
		if waited < 30*time.Millisecond {
			f.add("by default a check ends after 20 ms with Allowed %t and Silence %v", answer.Allowed, answer.Silence)
			break
		}
	}

	client := must(rlnode.New(options))
	defer client.Close()
	limit := httplimit.New(client, httplimit.Options{Logger: quiet})
	response := httptest.NewRecorder()
	limit(http.NotFoundHandler()).ServeHTTP(response, httptest.NewRequest("GET", "/", nil))
	if response.Code == http.StatusNotFound {
		f.add("by default the middleware passes a request on while the node is silent")
	}
}

// spell writes a type without the names of its parameters, on which no caller depends.
func spell(spelt types.Type) string {
	if function, isFunction := spelt.(*types.Signature); isFunction {
		spelt = types.NewSignatureType(nil, nil, nil, unnamed(function.Params()), unnamed(function.Results()), function.Variadic())
	}
	return types.TypeString(spelt, (*types.Package).Name)
}

func unnamed(list *types.Tuple) *types.Tuple {
	var parameters []*types.Var
	for index := range list.Len() {
		parameters = append(parameters, types.NewParam(token.NoPos, nil, "", list.At(index).Type()))
	}
	return types.NewTuple(parameters...)
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
