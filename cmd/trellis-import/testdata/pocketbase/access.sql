-- Every way in which PocketBase hides data. Values that other users must not see contain "s3cret".
CREATE TABLE _collections (id, system, name, type, listRule, viewRule, createRule, updateRule, deleteRule, options, fields);
INSERT INTO _collections VALUES
	('u', 0, 'users', 'auth', '', '', '', 'id = @request.auth.id', '', '{"authRule":"verified = true"}',
		'[{"name":"email","type":"email"},{"name":"emailVisibility","type":"bool"},{"name":"verified","type":"bool"},{"name":"memo","type":"text","hidden":true}]'),
	('s', 0, 'staff', 'auth', '', '', NULL, NULL, NULL, '{}', '[{"name":"email","type":"email"},{"name":"emailVisibility","type":"bool"}]'),
	('k', 1, 'keys', 'base', NULL, NULL, NULL, NULL, NULL, '{}', '[{"name":"secret","type":"text"},{"name":"file","type":"file"}]'),
	('l', 0, 'links', 'base', NULL, '', NULL, NULL, NULL, '{}', '[{"name":"secret","type":"text"}]'),
	('r', 0, 'reports', 'base', '@request.auth.id != ""', '@request.auth.id != ""', 'secret = "a" || open = true', 'by = @request.auth.id', NULL, '{}',
		'[{"name":"secret","type":"text"},{"name":"open","type":"bool"},{"name":"by","type":"relation","collectionId":"s"}]'),
	('n', 0, 'notes', 'base', 'shared = true || @request.auth.id != "" && author = @request.auth.id', 'shared = true || @request.auth.id != "" && author = @request.auth.id',
		'@request.auth.id = author.id', 'author ?= @request.auth.id', NULL, '{}',
		'[{"name":"text","type":"text"},{"name":"shared","type":"bool"},{"name":"author","type":"relation","collectionId":"u","maxSelect":1}]'),
	('d', 0, 'docs', 'base', '', '', NULL, NULL, NULL, '{}',
		'[{"name":"files","type":"file"},{"name":"contract","type":"file","protected":true},{"name":"pin","type":"text","hidden":true},{"name":"reviewer","type":"relation","collectionId":"u","hidden":true}]');

CREATE TABLE users (id, email, emailVisibility, verified, memo, password);
CREATE TABLE staff (id, email, emailVisibility, password, tokenKey);
CREATE TABLE keys (id, secret, file);
CREATE TABLE links (id, secret);
CREATE TABLE reports (id, secret, open, "by");
CREATE TABLE notes (id, text, shared, author);
CREATE TABLE docs (id, files, contract, pin, reviewer);

-- The password is pw4lee-long.
INSERT INTO users VALUES
	('u1', 'lee@example.org', 1, 1, 's3cret', '$2a$10$YllbNAPTwBtBwukGAWh2du3W7hwTb0x0A3cGcqAu/9lMmsXvfnDHq'),
	('u2', 's3cret@example.org', 0, 0, '', '$2a$10$YllbNAPTwBtBwukGAWh2du3W7hwTb0x0A3cGcqAu/9lMmsXvfnDHq');
INSERT INTO staff VALUES ('s1', 's3cret@example.com', 0, 's3cret', 's3cret');
INSERT INTO keys VALUES ('k1', 's3cret', 's3cret.txt');
INSERT INTO links VALUES ('l1', 's3cret');
INSERT INTO reports VALUES ('r1', 's3cret', 0, '');
INSERT INTO notes VALUES ('n1', 's3cret', 0, 'u2'), ('n2', 'own note', 0, 'u1'), ('n3', 'shared note', 1, 'u2');
INSERT INTO docs VALUES ('d1', '["offer.docx","log.gz","data.db"]', 'contract.pdf', 's3cret', 'u1');
