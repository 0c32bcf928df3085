module rlnode

go 1.22
