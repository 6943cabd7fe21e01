-- Before PocketBase 0.8, accounts were not a collection and timestamps had no time zone.
CREATE TABLE _collections (id, name, listRule, viewRule, schema);
INSERT INTO _collections VALUES ('p', 'profiles', 'userId = @request.user.id', 'userId = @request.user.id', '[{"name":"userId","type":"user","options":{"maxSelect":1}}]');
CREATE TABLE _admins (id);
CREATE TABLE _users (id, email, verified, passwordHash, tokenKey, created);
CREATE TABLE profiles (id, userId, created);
INSERT INTO _admins VALUES ('a1');
INSERT INTO _users VALUES ('u1', 'lee@example.org', 1, '$2a$10$YllbNAPTwBtBwukGAWh2du3W7hwTb0x0A3cGcqAu/9lMmsXvfnDHq', 'key', '2022-08-01 10:00:00.123');
INSERT INTO profiles VALUES ('p1', 'u1', '2022-08-01 10:00:01.000');
