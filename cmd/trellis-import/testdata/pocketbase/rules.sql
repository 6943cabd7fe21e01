-- API rules and constraints in the format of PocketBase 0.8 to 0.22.
CREATE TABLE _collections (id, name, type, listRule, viewRule, createRule, updateRule, deleteRule, options, schema);
INSERT INTO _collections VALUES
	('u', 'users', 'auth', 'verified != false', 'verified = true', '', '', NULL, '{"onlyEmailDomains":["example.org"]}', '[]'),
	('a', 'post', 'base', '// drafts are private
		state = "live" || (@request.auth.id != "" && (by = @request.auth.id || by.admin = true)) || score > 5', '',
		'@request.data.by = @request.auth.id', 'by = @request.auth.id && score <= 5 || tag = "a"', '@request.auth.id != ""', '{}',
		'[{"name":"state","type":"select","options":{"maxSelect":1}},{"name":"tag","type":"text","unique":true},{"name":"slug","type":"text"},{"name":"score","type":"number"},
		  {"name":"by","type":"relation","options":{"collectionId":"u","maxSelect":1,"cascadeDelete":true}}]'),
	('b', 'posts', 'base', 'or = true', 'or = true', 'or = ', NULL, NULL, '{}', '[{"name":"or","type":"bool"}]');
CREATE TABLE users (id, username, email, emailVisibility, verified, passwordHash);
CREATE TABLE post (id, state, tag, slug, score, "by", internal);
CREATE UNIQUE INDEX slugs ON post (`slug`) WHERE `slug` != '';
CREATE UNIQUE INDEX best ON post (score) WHERE state = 'live';
CREATE TABLE posts (id, "or");
CREATE TABLE audit (line);
INSERT INTO users VALUES ('u1', 'lee', 'lee@example.org', 0, 1, 'not bcrypt');
INSERT INTO post VALUES ('p1', '[draft]', 'a', 'one', 1, 'u1', 'x'), ('p2', 'live', 'A', 'two', 2, '', NULL), ('p3', '', CAST(x'e9' AS TEXT), '', 0, '', NULL);
INSERT INTO audit VALUES ('x');
