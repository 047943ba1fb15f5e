#!/bin/sh
# echo in twenty lines of shell: any program that reads and writes lines can be a node.

field() { # field NAME: print the value of the JSON field NAME in $line
    printf '%s\n' "$line" | sed -n "s/.*\"$1\" *: *\"\{0,1\}\([^\",}]*\).*/\1/p"
}

while IFS= read -r line; do
    id=$(field msg_id)
    client=$(field src)
    case $line in
    *'"init"'*)
        node=$(field node_id)
        body='"type":"init_ok"'
        ;;
    *)
        body="\"type\":\"echo_ok\",\"echo\":\"$(field echo)\""
        ;;
    esac
    printf '{"src":"%s","dest":"%s","body":{%s,"in_reply_to":%s}}\n' "$node" "$client" "$body" "$id"
done
