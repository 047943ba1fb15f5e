%% Registers in a Mnesia table with default settings and a copy on every node. A request or a response is one line.
-module(mnesia_kv).
-export([main/1]).

main(Nodes) ->
    ok = mnesia:start(),
    {ok, Listener} = gen_tcp:listen(7000, [{packet, line}, {active, false}, {reuseaddr, true}, {backlog, 128}]),
    accept(Listener, Nodes).

accept(Listener, Nodes) ->
    {ok, Socket} = gen_tcp:accept(Listener),
    spawn(fun() -> serve(Socket, Nodes) end),
    accept(Listener, Nodes).

serve(Socket, Nodes) ->
    case gen_tcp:recv(Socket, 0) of
        {ok, Line} ->
            gen_tcp:send(Socket, io_lib:format("~w ~w~n", tuple_to_list(handle(string:lexemes(Line, " \n"), Nodes)))),
            serve(Socket, Nodes);
        {error, _} ->
            gen_tcp:close(Socket)
    end.

handle(["form"], Nodes) ->
    mnesia:change_config(extra_db_nodes, Nodes),
    mnesia:create_table(kv, [{ram_copies, Nodes}]);
handle(["read", Key], _) ->
    mnesia:transaction(fun() -> [Value || {kv, _, Value} <- mnesia:read(kv, Key)] end);
handle(["write", Key, Value], _) ->
    mnesia:transaction(fun() -> mnesia:write({kv, Key, list_to_integer(Value)}) end).
