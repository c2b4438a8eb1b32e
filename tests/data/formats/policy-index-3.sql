SET statement_timeout = 0;
SET lock_timeout = 0;
SET idle_in_transaction_session_timeout = 0;
SET client_encoding = 'UTF8';
SET standard_conforming_strings = on;
SELECT pg_catalog.set_config('search_path', '', false);
SET check_function_bodies = false;
SET xmloption = content;
SET client_min_messages = warning;
SET row_security = off;
SET default_tablespace = '';
SET default_table_access_method = heap;
CREATE TABLE public.batches (
    id bigint NOT NULL,
    queue bigint NOT NULL,
    changes bigint NOT NULL,
    data bytea NOT NULL
);
ALTER TABLE public.batches ALTER COLUMN id ADD GENERATED ALWAYS AS IDENTITY (
    SEQUENCE NAME public.batches_id_seq
    START WITH 1
    INCREMENT BY 1
    NO MINVALUE
    NO MAXVALUE
    CACHE 1
);
CREATE TABLE public.deferrals (
    rule bytea NOT NULL,
    fid bytea NOT NULL,
    data bytea NOT NULL
);
CREATE TABLE public.deleted (
    fid bytea NOT NULL,
    path bytea NOT NULL,
    state bytea NOT NULL,
    data bytea NOT NULL
);
CREATE TABLE public.documents (
    name text NOT NULL,
    body text NOT NULL
);
CREATE TABLE public.entries (
    fid bytea NOT NULL,
    parent bytea NOT NULL,
    data bytea NOT NULL
)
WITH (fillfactor='90');
CREATE TABLE public.former_names (
    fid bytea NOT NULL,
    until bytea NOT NULL,
    data bytea NOT NULL
);
CREATE TABLE public.policy_index (
    version bigint NOT NULL,
    epoch bigint NOT NULL
);
INSERT INTO public.documents VALUES ('indexer', '{"file_system":"","uptime":0,"updated":0,"settled":0,"located":0,"names_kept_since":0,"next_names_cutoff":null,"last_unreadable_directory":null,"running_scan":null,"completed_scan":{"number":0,"started":0,"ended":null,"ended_uptime":0,"gaps":{},"requests":0,"entries":0,"swept":null},"refreshed":0,"last_error":null,"queues_for_catalogs_since":null}');
INSERT INTO public.documents VALUES ('usage', '{"headline":{"time":1800000000,"complete":true,"total":{"files":3,"bytes":56},"unarchived":{"files":0,"bytes":0,"oldest":null},"covered":{"files":0,"bytes":0,"oldest":null},"overdue":{"files":0,"bytes":0,"oldest":null},"deleted_with_copy":{"files":0,"bytes":0}},"by_state":{"new":{"files":3,"bytes":56}},"by_age":[{"min_days":0,"files":0,"bytes":0,"allocated_bytes":0,"released_bytes":0,"unarchived_bytes":0},{"min_days":1,"files":0,"bytes":0,"allocated_bytes":0,"released_bytes":0,"unarchived_bytes":0},{"min_days":7,"files":0,"bytes":0,"allocated_bytes":0,"released_bytes":0,"unarchived_bytes":0},{"min_days":30,"files":0,"bytes":0,"allocated_bytes":0,"released_bytes":0,"unarchived_bytes":0},{"min_days":90,"files":0,"bytes":0,"allocated_bytes":0,"released_bytes":0,"unarchived_bytes":0},{"min_days":365,"files":0,"bytes":0,"allocated_bytes":0,"released_bytes":0,"unarchived_bytes":0},{"min_days":1095,"files":3,"bytes":56,"allocated_bytes":null,"released_bytes":0,"unarchived_bytes":56}],"by_size":[{"min_bytes":0,"files":0,"bytes":0,"allocated_bytes":0,"released_bytes":0,"unarchived_bytes":0},{"min_bytes":1,"files":3,"bytes":56,"allocated_bytes":null,"released_bytes":0,"unarchived_bytes":56},{"min_bytes":4096,"files":0,"bytes":0,"allocated_bytes":0,"released_bytes":0,"unarchived_bytes":0},{"min_bytes":65536,"files":0,"bytes":0,"allocated_bytes":0,"released_bytes":0,"unarchived_bytes":0},{"min_bytes":1048576,"files":0,"bytes":0,"allocated_bytes":0,"released_bytes":0,"unarchived_bytes":0},{"min_bytes":33554432,"files":0,"bytes":0,"allocated_bytes":0,"released_bytes":0,"unarchived_bytes":0},{"min_bytes":1073741824,"files":0,"bytes":0,"allocated_bytes":0,"released_bytes":0,"unarchived_bytes":0},{"min_bytes":34359738368,"files":0,"bytes":0,"allocated_bytes":0,"released_bytes":0,"unarchived_bytes":0},{"min_bytes":1099511627776,"files":0,"bytes":0,"allocated_bytes":0,"released_bytes":0,"unarchived_bytes":0}],"by_user":{"top":[{"id":5,"files":1,"bytes":32,"allocated_bytes":4096,"released_bytes":0,"unarchived_bytes":32},{"id":4,"files":1,"bytes":16,"allocated_bytes":512,"released_bytes":0,"unarchived_bytes":16},{"id":3,"files":1,"bytes":8,"allocated_bytes":null,"released_bytes":0,"unarchived_bytes":8}],"others":{"files":0,"bytes":0,"allocated_bytes":0,"released_bytes":0,"unarchived_bytes":0}},"by_group":{"top":[{"id":9,"files":3,"bytes":56,"allocated_bytes":null,"released_bytes":0,"unarchived_bytes":56}],"others":{"files":0,"bytes":0,"allocated_bytes":0,"released_bytes":0,"unarchived_bytes":0}},"by_project":{"top":[],"others":{"files":3,"bytes":56,"allocated_bytes":null,"released_bytes":0,"unarchived_bytes":56}}}');
INSERT INTO public.documents VALUES ('history/user/337', '{"version":1,"content":{"time":1800000000,"owners":[[5,1,32,4096],[4,1,16,512],[3,1,8,null]],"others":{"files":0,"bytes":0,"allocated_bytes":0}}}');
INSERT INTO public.documents VALUES ('history/group/337', '{"version":1,"content":{"time":1800000000,"owners":[[9,3,56,null]],"others":{"files":0,"bytes":0,"allocated_bytes":0}}}');
INSERT INTO public.documents VALUES ('history/project/337', '{"version":1,"content":{"time":1800000000,"owners":[],"others":{"files":3,"bytes":56,"allocated_bytes":null}}}');
INSERT INTO public.documents VALUES ('report', '{"version":1,"content":{"profiles":{"time":1800000000,"complete":true,"total":{"all":{"files":3,"bytes":56},"in_lustre":{"files":3,"bytes":56},"without_copy":{"files":3,"bytes":56},"released_bytes":0,"known_allocated_bytes":4608,"files_without_blocks":1},"by_state":{"new":{"all":{"files":3,"bytes":56},"in_lustre":{"files":3,"bytes":56},"without_copy":{"files":3,"bytes":56},"released_bytes":0,"known_allocated_bytes":4608,"files_without_blocks":1}},"by_age":[{"all":{"files":0,"bytes":0},"in_lustre":{"files":0,"bytes":0},"without_copy":{"files":0,"bytes":0},"released_bytes":0,"known_allocated_bytes":0,"files_without_blocks":0},{"all":{"files":0,"bytes":0},"in_lustre":{"files":0,"bytes":0},"without_copy":{"files":0,"bytes":0},"released_bytes":0,"known_allocated_bytes":0,"files_without_blocks":0},{"all":{"files":0,"bytes":0},"in_lustre":{"files":0,"bytes":0},"without_copy":{"files":0,"bytes":0},"released_bytes":0,"known_allocated_bytes":0,"files_without_blocks":0},{"all":{"files":0,"bytes":0},"in_lustre":{"files":0,"bytes":0},"without_copy":{"files":0,"bytes":0},"released_bytes":0,"known_allocated_bytes":0,"files_without_blocks":0},{"all":{"files":0,"bytes":0},"in_lustre":{"files":0,"bytes":0},"without_copy":{"files":0,"bytes":0},"released_bytes":0,"known_allocated_bytes":0,"files_without_blocks":0},{"all":{"files":0,"bytes":0},"in_lustre":{"files":0,"bytes":0},"without_copy":{"files":0,"bytes":0},"released_bytes":0,"known_allocated_bytes":0,"files_without_blocks":0},{"all":{"files":3,"bytes":56},"in_lustre":{"files":3,"bytes":56},"without_copy":{"files":3,"bytes":56},"released_bytes":0,"known_allocated_bytes":4608,"files_without_blocks":1}],"by_size":[{"all":{"files":0,"bytes":0},"in_lustre":{"files":0,"bytes":0},"without_copy":{"files":0,"bytes":0},"released_bytes":0,"known_allocated_bytes":0,"files_without_blocks":0},{"all":{"files":3,"bytes":56},"in_lustre":{"files":3,"bytes":56},"without_copy":{"files":3,"bytes":56},"released_bytes":0,"known_allocated_bytes":4608,"files_without_blocks":1},{"all":{"files":0,"bytes":0},"in_lustre":{"files":0,"bytes":0},"without_copy":{"files":0,"bytes":0},"released_bytes":0,"known_allocated_bytes":0,"files_without_blocks":0},{"all":{"files":0,"bytes":0},"in_lustre":{"files":0,"bytes":0},"without_copy":{"files":0,"bytes":0},"released_bytes":0,"known_allocated_bytes":0,"files_without_blocks":0},{"all":{"files":0,"bytes":0},"in_lustre":{"files":0,"bytes":0},"without_copy":{"files":0,"bytes":0},"released_bytes":0,"known_allocated_bytes":0,"files_without_blocks":0},{"all":{"files":0,"bytes":0},"in_lustre":{"files":0,"bytes":0},"without_copy":{"files":0,"bytes":0},"released_bytes":0,"known_allocated_bytes":0,"files_without_blocks":0},{"all":{"files":0,"bytes":0},"in_lustre":{"files":0,"bytes":0},"without_copy":{"files":0,"bytes":0},"released_bytes":0,"known_allocated_bytes":0,"files_without_blocks":0},{"all":{"files":0,"bytes":0},"in_lustre":{"files":0,"bytes":0},"without_copy":{"files":0,"bytes":0},"released_bytes":0,"known_allocated_bytes":0,"files_without_blocks":0},{"all":{"files":0,"bytes":0},"in_lustre":{"files":0,"bytes":0},"without_copy":{"files":0,"bytes":0},"released_bytes":0,"known_allocated_bytes":0,"files_without_blocks":0}],"by_user":{"owners":[{"id":5,"totals":{"all":{"files":1,"bytes":32},"in_lustre":{"files":1,"bytes":32},"without_copy":{"files":1,"bytes":32},"released_bytes":0,"known_allocated_bytes":4096,"files_without_blocks":0}},{"id":4,"totals":{"all":{"files":1,"bytes":16},"in_lustre":{"files":1,"bytes":16},"without_copy":{"files":1,"bytes":16},"released_bytes":0,"known_allocated_bytes":512,"files_without_blocks":0}},{"id":3,"totals":{"all":{"files":1,"bytes":8},"in_lustre":{"files":1,"bytes":8},"without_copy":{"files":1,"bytes":8},"released_bytes":0,"known_allocated_bytes":0,"files_without_blocks":1}}],"unknown":{"all":{"files":0,"bytes":0},"in_lustre":{"files":0,"bytes":0},"without_copy":{"files":0,"bytes":0},"released_bytes":0,"known_allocated_bytes":0,"files_without_blocks":0},"others":{"all":{"files":0,"bytes":0},"in_lustre":{"files":0,"bytes":0},"without_copy":{"files":0,"bytes":0},"released_bytes":0,"known_allocated_bytes":0,"files_without_blocks":0}},"by_group":{"owners":[{"id":9,"totals":{"all":{"files":3,"bytes":56},"in_lustre":{"files":3,"bytes":56},"without_copy":{"files":3,"bytes":56},"released_bytes":0,"known_allocated_bytes":4608,"files_without_blocks":1}}],"unknown":{"all":{"files":0,"bytes":0},"in_lustre":{"files":0,"bytes":0},"without_copy":{"files":0,"bytes":0},"released_bytes":0,"known_allocated_bytes":0,"files_without_blocks":0},"others":{"all":{"files":0,"bytes":0},"in_lustre":{"files":0,"bytes":0},"without_copy":{"files":0,"bytes":0},"released_bytes":0,"known_allocated_bytes":0,"files_without_blocks":0}},"by_project":{"owners":[],"unknown":{"all":{"files":3,"bytes":56},"in_lustre":{"files":3,"bytes":56},"without_copy":{"files":3,"bytes":56},"released_bytes":0,"known_allocated_bytes":4608,"files_without_blocks":1},"others":{"all":{"files":0,"bytes":0},"in_lustre":{"files":0,"bytes":0},"without_copy":{"files":0,"bytes":0},"released_bytes":0,"known_allocated_bytes":0,"files_without_blocks":0}}},"largest":[{"size":32,"fid":"[0x200000401:0x5:0x0]","allocated_bytes":4096,"uid":5,"last_access":0,"path":[255,47,102,53]},{"size":16,"fid":"[0x200000401:0x4:0x0]","allocated_bytes":512,"uid":4,"last_access":0,"path":[255,47,102,52]},{"size":8,"fid":"[0x200000401:0x3:0x0]","allocated_bytes":null,"uid":3,"last_access":0,"path":[255,47,102,51]}],"directories":{"depth":0,"totals":[],"unknown":{"all":{"files":0,"bytes":0},"in_lustre":{"files":0,"bytes":0},"without_copy":{"files":0,"bytes":0},"released_bytes":0,"known_allocated_bytes":0,"files_without_blocks":0}}}}');
INSERT INTO public.entries VALUES ('\x050200000401010100', '\x000000', '\x000100000000000000000000000000000000');
INSERT INTO public.entries VALUES ('\x050200000401010200', '\x050200000401010100', '\x01ff0100000000000000000000000000000000');
INSERT INTO public.entries VALUES ('\x050200000401010300', '\x050200000401010200', '\x02663300000309000008000080c8ceb40d00000000000000');
INSERT INTO public.entries VALUES ('\x050200000401010400', '\x050200000401010200', '\x02663400000409000010000080c8ceb40d00000000000000000000018004');
INSERT INTO public.entries VALUES ('\x050200000401010500', '\x050200000401010200', '\x02663500000509000020000080c8ceb40d00000000000000000000028020');
INSERT INTO public.policy_index VALUES (3, 2161792887734452293);
SELECT pg_catalog.setval('public.batches_id_seq', 1, false);
ALTER TABLE ONLY public.batches
    ADD CONSTRAINT batches_pkey PRIMARY KEY (id);
ALTER TABLE ONLY public.deferrals
    ADD CONSTRAINT deferrals_pkey PRIMARY KEY (rule, fid);
ALTER TABLE ONLY public.deleted
    ADD CONSTRAINT deleted_pkey PRIMARY KEY (fid);
ALTER TABLE ONLY public.documents
    ADD CONSTRAINT documents_pkey PRIMARY KEY (name);
ALTER TABLE ONLY public.entries
    ADD CONSTRAINT entries_pkey PRIMARY KEY (fid);
ALTER TABLE ONLY public.former_names
    ADD CONSTRAINT former_names_pkey PRIMARY KEY (fid, until);
CREATE INDEX batches_by_queue ON public.batches USING btree (queue, id, changes);
CREATE INDEX deleted_by_path ON public.deleted USING btree (substr(path, 1, 2000));
CREATE INDEX entries_by_parent ON public.entries USING btree (parent, fid);
